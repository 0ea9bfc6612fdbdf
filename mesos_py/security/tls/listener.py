"""Accept HTTPS connections on an asyncio loop.

Unlike `loop.create_server(ssl=...)`, this uses the current certificate for each connection, reports
failed handshakes, and recognizes clients that do not use TLS.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import ssl
from collections.abc import Callable
from typing import Final

from mesos_py.base.address import Address
from mesos_py.security.guard import Guard
from mesos_py.security.tls import tls_errors
from mesos_py.security.tls.server import ServerTls
from mesos_py.telemetry import logs

log = logs.get("security")

HANDSHAKE_TIMEOUT_S: Final = 10.0
# Beyond this, the oldest unfinished handshake is dropped.
MAX_HANDSHAKES: Final = 4096
_ACCEPT_BATCH: Final = 64
_ACCEPT_RETRY_S: Final = 0.5
_DRAIN_READS: Final = 16
_TLS_HANDSHAKE: Final = b"\x16"
_PEEK_BYTES: Final = 32
_V0_MESSAGE: Final = re.compile(rb"POST /[^/ ]+/mesos\.")
_NO_TLS: Final = "the client does not use TLS"
_V0_WITHOUT_TLS: Final = (
    "the client is a v0 (libmesos) driver without TLS; v0 schedulers need --tls-allow-plaintext "
    "and --credentials, and v0 executors are not supported"
)
_USE_HTTPS: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n"
    b"Content-Length: 37\r\n\r\nthis port requires TLS; use https://\n"
)


class TlsListener:
    """A listener that hands each connection to `factory` once its handshake is complete."""

    def __init__(
        self,
        listening: socket.socket,
        factory: Callable[[], asyncio.Protocol],
        guard: Guard,
        tls: ServerTls | None = None,
    ) -> None:
        """Start listening, with the certificate of `tls` or else that of `guard`."""
        assert guard.tls is not None
        self._socket = listening
        self._factory = factory
        self._guard, self._tls = guard, tls or guard.tls
        self._loop = asyncio.get_running_loop()
        self._handshakes: dict[asyncio.Task[None], None] = {}
        self._retry: asyncio.TimerHandle | None = None
        listening.setblocking(False)
        self._loop.add_reader(listening, self._accept)

    def close(self) -> None:
        """Stop listening and drop unfinished handshakes. Idempotent."""
        if self._retry is not None:
            self._retry.cancel()
        if self._socket.fileno() >= 0:
            self._loop.remove_reader(self._socket)
            self._socket.close()
        for task in self._handshakes:
            task.cancel()

    def _accept(self) -> None:
        for _ in range(_ACCEPT_BATCH):
            try:
                connection, peer = self._socket.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as error:
                # Usually out of descriptors. The socket stays readable, so pause.
                log.error("cannot accept connections", error=error)
                self._loop.remove_reader(self._socket)
                self._retry = self._loop.call_later(
                    _ACCEPT_RETRY_S, self._loop.add_reader, self._socket, self._accept
                )
                return
            if len(self._handshakes) >= MAX_HANDSHAKES:
                oldest = next(iter(self._handshakes))
                del self._handshakes[oldest]
                oldest.cancel()
            self._start(connection, peer[0], str(Address(*peer[:2])))

    def _start(self, connection: socket.socket, ip: str, peer: str) -> None:
        # Holds the socket until a transport takes it over.
        owned = [connection]

        def finished(task: asyncio.Task[None]) -> None:
            self._handshakes.pop(task, None)
            for each in owned:
                each.close()

        task = self._loop.create_task(self._handshake(owned, ip, peer))
        self._handshakes[task] = None
        task.add_done_callback(finished)

    async def _handshake(self, owned: list[socket.socket], ip: str, peer: str) -> None:
        connection = owned[0]
        try:
            connection.setblocking(False)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                first = await self._peek(connection)
            if first.startswith(_TLS_HANDSHAKE):
                await self._loop.connect_accepted_socket(
                    self._factory,
                    owned.pop(),
                    ssl=self._tls.context("http/1.1"),
                    ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S,
                    ssl_shutdown_timeout=HANDSHAKE_TIMEOUT_S,
                )
            elif first and self._tls.allows_plaintext(ip, connection.getsockname()[0]):
                await self._loop.connect_accepted_socket(self._factory, owned.pop())
            elif first:
                reason = _V0_WITHOUT_TLS if _V0_MESSAGE.match(first) else _NO_TLS
                self._guard.reject_handshake(peer, reason)
                await self._redirect(connection)
        except ssl.SSLError as error:
            self._guard.reject_handshake(peer, tls_errors.explain_client(str(error)))
        except OSError:
            pass  # Port probes and timeouts are not worth reporting.

    async def _peek(self, connection: socket.socket) -> bytes:
        readable = asyncio.Event()
        self._loop.add_reader(connection, readable.set)
        try:
            await readable.wait()
        finally:
            self._loop.remove_reader(connection)
        return connection.recv(_PEEK_BYTES, socket.MSG_PEEK)

    async def _redirect(self, connection: socket.socket) -> None:
        connection.send(_USE_HTTPS)
        connection.shutdown(socket.SHUT_WR)
        # Closing with unread data would reset the connection before the client reads the response.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(1.0):
                for _ in range(_DRAIN_READS):
                    if not await self._loop.sock_recv(connection, 65536):
                        break
