"""A TCP proxy between two daemons that a test can cut or block."""

from __future__ import annotations

import selectors
import socket
import threading
from contextlib import nullcontext
from typing import Final, Self

from tests.kit import transports
from tests.kit.accounts import sockets_of

_CHUNK: Final = 1 << 16


class Proxy:
    """A proxy from its own port to `target` ("host:port").

    If frameworks use HTTP (transports.py), a second port forwards to the target's HTTP port.

    `cut` closes open connections and refuses new ones. `block` silently discards traffic in both
    directions, like a network that drops packets. `restore` accepts new connections again and
    closes the blocked ones. With `uid`, the target sees the connections come from that account.
    """

    def __init__(self, target: str, *, uid: int | None = None) -> None:
        self._uid = uid
        self._lock = threading.Lock()
        self._pairs: list[tuple[socket.socket, socket.socket]] = []
        self._blocked = False
        self._cut = False
        # The number of connections accepted while blocked.
        self.swallowed = 0
        # The target of each listening socket.
        self._targets: dict[socket.socket, str] = {}
        self._selector = selectors.DefaultSelector()
        self._woken, self._waker = socket.socketpair()
        self.address = self._listen_for(target)
        http = transports.http_of(target)
        if http is not None:
            transports.serves(self.address, self._listen_for(http))
        self._selector.register(self._woken, selectors.EVENT_READ, None)
        self._ended = False
        self._thread = threading.Thread(target=self._run, daemon=True)

    def _listen_for(self, target: str) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        self._targets[listener] = target
        self._selector.register(listener, selectors.EVENT_READ, None)
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended = True
        self._waker.send(b"x")
        self._thread.join()
        self._break_off()
        self._selector.close()
        for each in (*self._targets, self._woken, self._waker):
            each.close()

    def cut(self) -> None:
        with self._lock:
            self._cut = True
            self._break_off()

    def block(self) -> None:
        with self._lock:
            self._blocked = True

    def restore(self) -> None:
        with self._lock:
            if self._blocked:
                self._break_off()
            self._blocked = self._cut = False

    def _break_off(self) -> None:
        pairs, self._pairs = self._pairs, []
        for pair in pairs:
            self._close(pair)

    def _close(self, pair: tuple[socket.socket, socket.socket]) -> None:
        for end in pair:
            try:
                self._selector.unregister(end)
            except KeyError, ValueError:
                pass  # already unregistered
            end.close()

    def _run(self) -> None:
        while not self._ended:
            for key, _ in self._selector.select(0.5):
                with self._lock:
                    if isinstance(key.fileobj, socket.socket) and key.fileobj in self._targets:
                        self._accept(key.fileobj)
                    elif key.data is not None:
                        self._forward(key.data[0], key.data[1])

    def _accept(self, listener: socket.socket) -> None:
        near, _ = listener.accept()
        if self._cut:
            near.close()
            return
        if self._blocked:
            self.swallowed += 1
            self._pairs.append((near, near))
            return
        try:
            host, _, port = self._targets[listener].rpartition(":")
            with nullcontext() if self._uid is None else sockets_of(self._uid):
                far = socket.create_connection((host, int(port)))
        except OSError:
            near.close()
            return
        self._pairs.append((near, far))
        self._selector.register(near, selectors.EVENT_READ, (near, far))
        self._selector.register(far, selectors.EVENT_READ, (far, near))

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        if source.fileno() < 0:
            return  # closed since the selector returned it
        try:
            data = source.recv(_CHUNK)
            if self._blocked:
                if not data:
                    self._selector.unregister(source)  # do not propagate the close
                return
            if data:
                sink.sendall(data)
                return
        except OSError:
            pass
        for pair in [pair for pair in self._pairs if source in pair]:
            self._pairs.remove(pair)
            self._close(pair)
