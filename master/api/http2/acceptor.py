"""Listening sockets.

`loop.create_server` accepts until the process has no file descriptors left, and then logs a
traceback for every slot in the backlog. This module keeps some free for the registry and HTTP.
"""

from __future__ import annotations

import asyncio
import errno
import os
import resource
import socket
from collections.abc import Callable, Coroutine
from typing import Final

from mesos_py.telemetry import logs
from mesos_py.transport import rpc

log = logs.get("master.front")

# The kernel caps this at net.core.somaxconn.
BACKLOG: Final = 65_535
RESERVED_DESCRIPTORS: Final = 128
RETRY_S: Final = 0.5
# Connections accepted per event loop iteration.
_BATCH: Final = 256
_DEFER_S: Final = 3


def listen(ip: str, port: int) -> socket.socket:
    """Return a listening socket. Raises like `rpc.bind`."""
    # As in grpcio, either wildcard address accepts both IPv4 and IPv6 clients.
    dual = ip in ("0.0.0.0", "::") and socket.has_dualstack_ipv6()
    try:
        bound = socket.create_server(
            ("::" if dual else ip, port),
            family=socket.AF_INET6 if dual or ":" in ip else socket.AF_INET,
            backlog=BACKLOG,
            dualstack_ipv6=dual,
        )
    except OSError as error:
        raise rpc.bind_error(ip, port) from error
    # Accepted sockets inherit this. asyncio skips sockets created with protocol 0.
    bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    bound.setblocking(False)
    return bound


class Acceptor:
    """The accept loop of a listening socket, which passes each new socket to `serve`."""

    def __init__(
        self,
        listening: socket.socket,
        serve: Callable[[socket.socket], Coroutine[None, None, None]],
    ) -> None:
        self._socket = listening
        self._serve = serve
        self._loop = asyncio.get_running_loop()
        self._connecting: set[asyncio.Task[None]] = set()
        self._retry: asyncio.TimerHandle | None = None

    def start(self) -> None:
        self._loop.add_reader(self._socket, self._accept)

    def wait_for_data(self) -> None:
        """Make the kernel hold back each connection until data arrives, or for _DEFER_S."""
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, _DEFER_S)

    async def close(self) -> None:
        """Stop listening, and wait until the accepted sockets are being served. Idempotent."""
        if self._retry is not None:
            self._retry.cancel()
        if self._socket.fileno() >= 0:
            self._loop.remove_reader(self._socket)
            self._socket.close()
        await asyncio.gather(*self._connecting)

    def _accept(self) -> None:
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        usable = limit - min(RESERVED_DESCRIPTORS, limit // 4)
        for _ in range(_BATCH):
            try:
                accepted, _ = self._socket.accept()
            except BlockingIOError, ConnectionAbortedError:
                return
            except OSError as error:
                self._pause(str(error), limit)
                return
            # The kernel returns the lowest free descriptor, so all lower ones are in use.
            if accepted.fileno() >= usable:
                accepted.close()
                self._pause(os.strerror(errno.EMFILE), limit)
                return
            task = self._loop.create_task(self._serve(accepted))
            self._connecting.add(task)
            task.add_done_callback(self._connecting.discard)

    def _pause(self, error: str, limit: int) -> None:
        log.error("cannot accept connections", error=error, max_open_files=limit)
        self._loop.remove_reader(self._socket)
        self._retry = self._loop.call_later(RETRY_S, self.start)
