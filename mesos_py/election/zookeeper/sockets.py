"""The kazoo handler that opens ZooKeeper connections, with or without TLS.

kazoo's own TLS support is not used: it always trusts the system's authorities, and version 2.10
cannot verify host names.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from typing import Any, Final

from kazoo.handlers.threading import SequentialThreadingHandler

from mesos_py.security.identity import Identity
from mesos_py.security.tls import tls_errors

CLOSED: Final = (
    "it closed the connection during the TLS handshake: "
    "it is restarting, has no quorum or does not use TLS on this port"
)


class Handler(SequentialThreadingHandler):  # type: ignore[misc]
    """A handler with a fixed connect timeout that uses TLS if it has an identity."""

    def __init__(self, connect_s: float, identity: Identity | None) -> None:
        super().__init__()
        self._connect_s = connect_s
        self._identity = identity
        # The host that the next connection must prove to be. kazoo passes only its IP address.
        self.server_name = ""

    def create_connection(self, *args: Any, **options: Any) -> Any:
        connection = super().create_connection(*args, **{**options, "timeout": self._connect_s})
        # Fetched for each connection, so that renewed certificates apply.
        context = None if self._identity is None else self._identity.ssl_context()
        if context is None:
            return connection
        with connection:  # A successful wrap detaches it.
            try:
                return context.wrap_socket(connection, server_hostname=self.server_name)
            except (ssl.SSLEOFError, ssl.SSLZeroReturnError, ConnectionError) as error:
                raise HandshakeClosed(0, CLOSED) from error

    def explain(self, error: ssl.SSLError) -> str:
        """Describe why a TLS handshake failed."""
        message = str(error)
        tls = None if self._identity is None else self._identity.tls()
        if "BAD_CERTIFICATE" in message and tls is not None and tls.cert is None:
            # Java sends this alert for a missing certificate.
            message = "certificate required"
        return tls_errors.explain(message) or f"TLS handshake failed: {message}"

    def select(
        self, read: Sequence[Any], write: Sequence[Any], other: Sequence[Any], timeout: float
    ) -> Any:
        # A TLS record can hold several responses, and the kernel does not see decrypted data.
        pending = [each for each in read if isinstance(each, ssl.SSLSocket) and each.pending()]
        readable, *rest = super().select(read, write, other, 0 if pending else timeout)
        return [*readable, *pending], *rest


class HandshakeClosed(OSError):
    """The server closed the connection during the TLS handshake, without an alert."""
