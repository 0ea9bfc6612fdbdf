"""Start the relay process, and pass it the sockets of each stream."""

from __future__ import annotations

import asyncio
import itertools
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Callable
from typing import Final

from master.relay.process import NUMBER, REQUIRE_TLS
from mesos_py.telemetry import logs

log = logs.get("master.relay")

# -P keeps the working directory off the import path.
COMMAND: Final = (sys.executable, "-P", "-m", "master.relay.process")


class Child:
    """The master's handle on one relay process. The constructor may raise OSError."""

    def __init__(self, *, requires_tls: bool) -> None:
        self._control, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            try:
                # Its own process group shields the child from Ctrl-C, which the master handles.
                self._process = subprocess.Popen(
                    [*COMMAND, *[REQUIRE_TLS] * requires_tls],
                    stdin=theirs.fileno(),
                    stdout=subprocess.DEVNULL,
                    cwd="/",
                    process_group=0,
                )
            except OSError:
                self._control.close()
                raise
        self._control.setblocking(False)
        self.has_ended = False
        self._numbers = itertools.count()
        self._on_end: dict[int, Callable[[], None]] = {}
        self._unsent: deque[tuple[int, list[socket.socket]]] = deque()
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._control, self._read)

    def add(
        self, client: socket.socket, server: socket.socket, on_end: Callable[[], None]
    ) -> Callable[[], None]:
        """Start a stream between two sockets, and return a function that cuts the stream."""
        number = next(self._numbers)
        self._on_end[number] = on_end
        self._queue(number, [socket.socket(fileno=each.detach()) for each in (client, server)])

        def cut() -> None:
            if self._on_end.pop(number, None) is not None:
                self._queue(number, [])

        return cut

    def close(self) -> None:
        """Kill the process, which ends its streams. Idempotent."""
        if self.has_ended:
            return
        self.has_ended = True
        self._loop.remove_reader(self._control)
        self._loop.remove_writer(self._control)
        self._control.close()
        self._process.kill()
        self._process.wait()
        while self._unsent:
            self._drop_first()
        while self._on_end:
            self._on_end.popitem()[1]()

    def _queue(self, number: int, sockets: list[socket.socket]) -> None:
        self._unsent.append((number, sockets))
        self._loop.add_writer(self._control, self._write)

    def _write(self) -> None:
        number, sockets = self._unsent[0]
        try:
            socket.send_fds(self._control, [NUMBER.pack(number)], [s.fileno() for s in sockets])
        except OSError:
            self._failed()
            return
        self._drop_first()
        if not self._unsent:
            self._loop.remove_writer(self._control)

    def _drop_first(self) -> None:
        for each in self._unsent.popleft()[1]:
            each.close()

    def _read(self) -> None:
        try:
            message = self._control.recv(NUMBER.size)
        except ConnectionError:
            message = b""
        if not message:
            self._failed()
        elif on_end := self._on_end.pop(NUMBER.unpack(message)[0], None):
            on_end()

    def _failed(self) -> None:
        streams = len(self._on_end)
        self.close()
        log.error("the relay process failed", status=self._process.returncode, streams=streams)
