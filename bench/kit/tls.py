"""A TLS client for thousands of connections, without asyncio's 256 KB buffer per connection."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path
from typing import cast


def use_grpcio_key_exchange(context: ssl.SSLContext) -> None:
    """Select the key exchange curve regardless of the host's openssl.cnf, as grpcio does.

    A host that prefers P-384 would otherwise triple the cost of a handshake.
    """
    try:
        context.set_ecdh_curve("X25519")
    except ValueError, ssl.SSLError:
        context.set_ecdh_curve("prime256v1")  # Older Pythons cannot select X25519.


def peer_context(key_and_certificate: Path) -> ssl.SSLContext:
    """Return the TLS context of an emulated agent or framework.

    The context skips verifying the benchmark's own master, which would only slow down the load
    generator.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    use_grpcio_key_exchange(context)
    context.load_cert_chain(key_and_certificate)
    return context


class TlsClient(asyncio.Protocol, asyncio.Transport):
    """A TLS layer that acts as the TCP connection's protocol and as the transport of `inner`."""

    def __init__(self, context: ssl.SSLContext, inner: asyncio.Protocol) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing)
        self._inner = inner
        # Data that is buffered until the handshake completes. None after the handshake.
        self._early: bytearray | None = bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._tcp = cast("asyncio.Transport", transport)
        self._inner.connection_made(self)
        self.data_received(b"")

    def connection_lost(self, exc: Exception | None) -> None:
        self._inner.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        try:
            if self._early is not None:
                self._tls.do_handshake()
                early, self._early = self._early, None
                self.write(early)
            while self._incoming.pending and (plain := self._tls.read(16 * 1024)):
                self._inner.data_received(plain)
        except ssl.SSLWantReadError:
            self._tcp.write(self._outgoing.read())
        except ssl.SSLError:
            self.abort()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._early is not None:
            self._early += data
        else:
            self._tls.write(data)
            self._tcp.write(self._outgoing.read())

    def abort(self) -> None:
        self._tcp.abort()
