"""Blocking HTTP requests, for commands and threads that have no event loop."""

from __future__ import annotations

import contextlib
import http.client
import ssl
from collections.abc import Mapping
from typing import Final, NamedTuple, TypeAlias

from mesos_py.base.address import Address
from mesos_py.base.dialing import dial
from mesos_py.security.own_account import dial_without_tls
from mesos_py.security.tls import tls_errors

Connection: TypeAlias = http.client.HTTPConnection
# What a connection raises if the network or the server fails.
FAILURES: Final = (OSError, http.client.HTTPException)


class Reply(NamedTuple):
    status: int
    body: bytes
    headers: http.client.HTTPMessage


def connection_to(
    server: Address | str, timeout_s: float, context: ssl.SSLContext | None = None
) -> Connection:
    """Return a connection that opens on first use, with TLS if there is a `context`."""
    if context is None:
        made = http.client.HTTPConnection(str(server), timeout=timeout_s)
    else:
        made = http.client.HTTPSConnection(str(server), timeout=timeout_s, context=context)
    # The default spends the whole timeout on an address that drops packets.
    connect = dial_without_tls if context is None else dial
    vars(made)["_create_connection"] = lambda to, limit_s, _: connect(to[0], to[1], limit_s)
    return made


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
