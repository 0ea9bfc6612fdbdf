"""Blocking HTTP requests, for commands and threads that have no event loop.

This uses `http.client`, because importing urllib3 would slow down every short command in a job.
"""

from __future__ import annotations

import contextlib
import http.client
import socket
import ssl
from collections.abc import Mapping
from typing import Final, NamedTuple

from mesos_py.base.address import Address
from mesos_py.base.dialing import dial
from mesos_py.security.own_account import dial_without_tls
from mesos_py.security.tls import tls_errors

# What a connection raises if the network or the server fails.
FAILURES: Final = (OSError, http.client.HTTPException)


class Reply(NamedTuple):
    status: int
    body: bytes
    headers: http.client.HTTPMessage


class Connection(http.client.HTTPConnection):
    """A connection that tries all addresses of its host, and checks who answers.

    The base class would spend the whole timeout on an address that drops packets.
    """

    def __init__(self, server: str, timeout_s: float, context: ssl.SSLContext | None) -> None:
        if context is not None:
            self.default_port = http.client.HTTPS_PORT
        super().__init__(server, timeout=timeout_s)
        self._timeout_s, self._tls = timeout_s, context

    def connect(self) -> None:
        """Open the connection. Raises OSError."""
        connect = dial_without_tls if self._tls is None else dial
        self.sock = connect(self.host, self.port, self._timeout_s)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls is not None:
            self.sock = self._tls.wrap_socket(self.sock, server_hostname=self.host)


def connection_to(
    server: Address | str, timeout_s: float, context: ssl.SSLContext | None = None
) -> Connection:
    """Return a connection that opens on first use, with TLS if there is a `context`."""
    return Connection(str(server), timeout_s, context)


def request(
    connection: Connection,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    max_bytes: int | None = None,
) -> Reply:
    """Send one request, with an optional JSON body, and close the connection. Raises FAILURES."""
    content_type = {"Content-Type": "application/json"} if body else {}
    with contextlib.closing(connection):
        connection.request(method, path, body or None, {**content_type, **(headers or {})})
        with connection.getresponse() as response:
            return Reply(response.status, response.read(max_bytes), response.headers)


def describe(error: Exception) -> str:
    """Return a readable reason for a failed request."""
    plain = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return tls_errors.explain(str(error)) or plain
