"""Freezing of a container with SIGSTOP, for hosts and agents without a cgroup freezer.

Parents are stopped before their children, one generation at a time. A shell with job control would
otherwise see its child stop and move on, and a parent in vfork would wait forever for a child that
was stopped before its exec. The search is repeated until it finds no process that still runs.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable
from typing import Any, Final

from agent.containers.pausing.freezer import FREEZE_TIMEOUT_S
from agent.os_level import stopping
from agent.os_level.stopping import Process
from mesos_py.errors import Refused, Unavailable

# One search can miss a process that is in the middle of an exec, or whose parent has just exited.
_CLEAN_SEARCHES: Final = 2
_FIRST_POLL_S: Final = 0.001
_MAX_POLL_S: Final = 0.1


class ProcessTables:
    """Reads /proc in a thread. Containers that are paused together share each reading."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._readings = 0
        self._table: dict[int, Process] = {}

    async def read(self) -> dict[int, Process]:
        """Return a table whose reading began after this call."""
        before = self._readings
        async with self._lock:
            if self._readings == before or not self._table:
                self._readings += 1
                self._table = {}
                self._table = await asyncio.to_thread(stopping.process_table)
            return self._table


class SignalFreezer:
    """The freezer of a container whose main process has this `pid` and start time."""

    def __init__(
        self,
        tables: ProcessTables,
        container_id: str,
        pid: int,
        ticks: int,
        timeout_s: float = FREEZE_TIMEOUT_S,
    ) -> None:
        self._tables = tables
        self._container_id = container_id
        self._main = pid, ticks
        self._timeout_s = timeout_s
        # The start times of the processes found so far, by pid.
        self._known: dict[int, int] = {}

    async def lease(self) -> list[Any]:
        return ["signals", *self._main, list(self._known.items())]

    async def freeze(self, is_wanted: Callable[[], bool]) -> None:
        until_s, clean = time.monotonic() + self._timeout_s, 0
        while clean < _CLEAN_SEARCHES and is_wanted():
            clean += 1
            for generation in await self._search():
                if any(self._known.get(each.pid) != each.ticks for each in generation):
                    clean = 0
                self._known.update((each.pid, each.ticks) for each in generation)
                await self._stop(generation, until_s, is_wanted)
            if not clean and time.monotonic() >= until_s:
                raise Unavailable(f"it still started processes after {self._timeout_s:g} s")

    async def _stop(
        self, processes: list[Process], until_s: float, is_wanted: Callable[[], bool]
    ) -> None:
        poll_s = _FIRST_POLL_S
        while is_wanted() and (processes := await asyncio.to_thread(_signal_running, processes)):
            if time.monotonic() >= until_s:
                pid = processes[0].pid
                raise Unavailable(f"process {pid} did not stop within {self._timeout_s:g} s")
            await asyncio.sleep(poll_s)
            poll_s = min(2 * poll_s, _MAX_POLL_S)

    async def thaw(self) -> None:
        await asyncio.to_thread(stopping.continue_all, await self._search())

    async def _search(self) -> list[list[Process]]:
        table = await self._tables.read()
        pid, ticks = self._main
        return await asyncio.to_thread(
            stopping.generations, table, self._container_id, pid, ticks, self._known
        )


def _signal_running(processes: list[Process]) -> list[Process]:
    """Send SIGSTOP to the processes that still run, and return them. Raises Refused."""
    running = [each for each in processes if not stopping.is_stopped(each)]
    for each in running:
        try:
            stopping.send(each, signal.SIGSTOP)
        except PermissionError:
            raise Refused(f"process {each.pid} belongs to another user") from None
    return running
