"""Freezing of a container with SIGSTOP, for hosts and agents without a cgroup freezer.

Parents are stopped before their children, one generation at a time. A shell with job control would
otherwise see its child stop and move on, and a parent in vfork would wait forever for a child that
was stopped before its exec.

The descendants of the main process are stopped first, because finding them is cheap. Orphans can be
found only by a search of all processes, which is repeated until it finds no new process.
"""

from __future__ import annotations

import asyncio
import math
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from agent.containers.pausing.freezer import FREEZE_TIMEOUT_S
from agent.os_level import stopping
from agent.os_level.stopping import Process
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import Refused, Unavailable

# How many scans of /proc must find no new process. A single scan can miss a process that is in the
# middle of an exec, or whose parent has just exited.
_CLEAN_SEARCHES: Final = 2
# A container that keeps forking cannot be frozen. Give up once the timeout has passed and this many
# scans have found new processes. The timeout alone is not enough, because a single scan can exceed
# it on a busy machine.
_MIN_FORKING_SEARCHES: Final = 5
_FIRST_POLL_S: Final = 0.001
_MAX_POLL_S: Final = 0.1


@dataclass(slots=True)
class _Search:
    run: Callable[[stopping.ProcessTable], list[list[Process]]]
    found: list[list[Process]] | None = None


class ProcessTables:
    """Scans /proc in a thread. Containers that are paused at the same time share each scan."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._waiting: list[_Search] = []

    async def search(
        self, container_id: str, main: int, ticks: int, known: dict[int, int]
    ) -> list[list[Process]]:
        """Return a container's processes, grouped by generation, from a new scan of /proc."""
        search = _Search(lambda table: table.generations(container_id, main, ticks, known))
        self._waiting.append(search)
        async with self._lock:
            while search.found is None:
                batch = list(self._waiting)
                await asyncio.to_thread(_run_searches, batch)
                del self._waiting[: len(batch)]
        return search.found


def _run_searches(batch: list[_Search]) -> None:
    table = stopping.ProcessTable()
    for each in batch:
        each.found = each.run(table)


class SignalFreezer:
    """Freezes a container with SIGSTOP. `pid` and start time `ticks` identify its main process."""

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
        until_s = time.monotonic() + self._timeout_s
        generation = await asyncio.to_thread(stopping.first_generation, *self._main)
        while generation and is_wanted() and time.monotonic() < until_s:
            await self._stop(generation, is_wanted)
            generation = await asyncio.to_thread(stopping.children_of, generation)
        clean = forking = 0
        while clean < _CLEAN_SEARCHES and is_wanted():
            found = await self._search()
            has_new = any(self._known.get(each.pid) != each.ticks for one in found for each in one)
            for generation in found:
                await self._stop(generation, is_wanted)
            clean, forking = (0, forking + 1) if has_new else (clean + 1, forking)
            if has_new and forking >= _MIN_FORKING_SEARCHES and time.monotonic() >= until_s:
                raise Unavailable(f"it still started processes after {self._timeout_s:g} s")

    async def _stop(self, processes: list[Process], is_wanted: Callable[[], bool]) -> None:
        """Send SIGSTOP and wait for the processes to stop. Raises Unavailable on timeout.

        The timeout starts once the first signals have been sent.
        """
        self._known.update((each.pid, each.ticks) for each in processes)
        poll_s, until_s = _FIRST_POLL_S, math.inf
        while is_wanted():
            # Read the clock before checking the processes. Otherwise, a slow check could cause a
            # timeout for a process that stopped in time.
            is_late = time.monotonic() >= until_s
            if not (processes := await asyncio.to_thread(_signal_running, processes)):
                return
            if is_late:
                pid = processes[0].pid
                raise Unavailable(f"process {pid} did not stop within {self._timeout_s:g} s")
            until_s = min(until_s, time.monotonic() + self._timeout_s)
            await asyncio.sleep(poll_s)
            poll_s = next_delay_s(poll_s, _MAX_POLL_S)

    async def thaw(self) -> None:
        await asyncio.to_thread(stopping.continue_all, await self._search())

    async def _search(self) -> list[list[Process]]:
        return await self._tables.search(self._container_id, *self._main, self._known)


def _signal_running(processes: list[Process]) -> list[Process]:
    """Send SIGSTOP to the processes that still run, and return them. Raises Refused."""
    running = [each for each in processes if not stopping.is_stopped(each)]
    for each in running:
        try:
            stopping.send(each, signal.SIGSTOP)
        except PermissionError:
            raise Refused(f"process {each.pid} belongs to another user") from None
    return running
