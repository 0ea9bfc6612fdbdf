"""Decide which process serves a new connection, and start front ends when they are needed."""

from __future__ import annotations

import asyncio
import math
import resource
import socket
from typing import Final

from master.api.frontend.process import FrontEnd
from master.api.http2.acceptor import RESERVED_DESCRIPTORS
from master.api.http2.server import Http2Server
from mesos_py.telemetry import logs

log = logs.get("master.front")

# No front end is started for this long after a failed start, or after two failures within this
# interval.
RETRY_S: Final = 60.0


class FrontEndPool:
    """Up to `size` front ends, which get new connections once the master has `threshold` peers."""

    def __init__(self, server: Http2Server, size: int, threshold: int, log_format: str) -> None:
        self._server = server
        self._size = size
        self._threshold = threshold
        self._log_format = log_format
        self._loop = asyncio.get_running_loop()
        # The running front ends by slot number. The number is used as a metrics label.
        self.running: dict[int, FrontEnd] = {}
        self.failures = 0
        self._failed_s = self._retry_s = -math.inf
        self._stopping = False
        self._reaping: set[asyncio.Task[None]] = set()

    def take(self, accepted: socket.socket) -> bool:
        """Pass a connection to a front end, or return False if this process must serve it."""
        if self._stopping or self._peers() < self._threshold:
            return False
        self._start_missing()
        chosen = min(self.running.values(), key=lambda each: each.connections, default=None)
        # A front end inherits this process's open file limit, so the local value applies to it too.
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if chosen is None or chosen.connections >= limit - RESERVED_DESCRIPTORS:
            return False
        chosen.add(accepted)
        return True

    async def stop(self, grace_s: float) -> None:
        """Drain the front ends and wait until they have exited."""
        self._stopping = True
        await asyncio.gather(*(each.stop(grace_s) for each in self.running.values()))
        await asyncio.gather(*self._reaping)

    def _peers(self) -> int:
        streams = self._server.current_streams()
        remote = sum(each.connections for each in self.running.values())
        links = 0 if streams is None else len(streams.agents.links)
        return max(links, self._server.connection_count + remote)

    def _start_missing(self) -> None:
        for slot in range(self._size):
            if slot not in self.running and self._loop.time() >= self._retry_s:
                try:
                    self.running[slot] = FrontEnd(self._server, self._log_format, self._ended)
                except OSError as error:
                    self._count_failure(started=False)
                    _log_failed_start(str(error))

    def _count_failure(self, *, started: bool) -> None:
        self.failures += 1
        now_s = self._loop.time()
        if not started or now_s < self._failed_s + RETRY_S:
            self._retry_s = now_s + RETRY_S
        self._failed_s = now_s

    def _ended(self, ended: FrontEnd) -> None:
        self.running = {slot: each for slot, each in self.running.items() if each is not ended}
        if not self._stopping:
            self._count_failure(started=ended.started)
        waiting, ended.waiting = ended.waiting, []
        for accepted in waiting:
            if self._stopping:
                accepted.close()
            else:
                self._server.spawn(self._server.serve(accepted))
        task = asyncio.create_task(self._reap(ended, expected=self._stopping))
        self._reaping.add(task)
        task.add_done_callback(self._reaping.discard)

    async def _reap(self, ended: FrontEnd, *, expected: bool) -> None:
        why = await ended.reap()
        if expected:
            return
        if ended.started:
            log.error("front end failed; its peers will reconnect", pid=ended.pid, why=why)
        else:
            _log_failed_start(why)


def _log_failed_start(why: str) -> None:
    log.error("cannot start a front end; the master serves its connections", why=why)
