"""End what a script or a task has left behind, and give its output filters time to finish."""

from __future__ import annotations

import contextlib
import os
import signal
import time

from frameworks.slurm.node import host
from mesos_py.base.output_filters import OutputFilters, describe_kill
from mesos_py.base.procfs import ZOMBIE, descriptor_of, read_about, stat_fields

# The search for detached writers reads the descriptors of all processes, so it is done seldom.
_SEARCH_S = 0.5


class Leftovers:
    """The members of a process group whose leader has exited.

    A daemon that has left the group keeps running, unless it holds a filter's input open.

    Attributes:
        loss: A line about the first filter that had to be killed, or "".
    """

    def __init__(self, group: int, own_input: str) -> None:
        self._group, self.loss = group, ""
        self._filters = OutputFilters(self._report, own_input=own_input)
        self._was_empty = self._is_killed = False
        self._search_s = time.monotonic() + _SEARCH_S
        self._detached: list[int] = []

    def advance(self) -> bool:
        """Kill the processes whose time is up, and return whether any must still be awaited."""
        if self._is_killed or not host.send(-self._group, 0):
            return False
        members = self._members()
        if not members and not self._was_empty:
            # Only zombies remain, or the scan has missed the child of a process that just exited.
            self._was_empty = True
            return True
        self._was_empty = False
        orphans = [pid for pid, parent in members.items() if parent not in members]
        orphans += self._detached_writers(members)
        victims = self._filters.choose_victims(orphans)
        for pid in victims:
            host.send(pid, signal.SIGKILL)
        if len(victims) == len(orphans):
            self._kill_group()
        return not self._is_killed

    def kill(self) -> None:
        """Kill all members now, including filters."""
        for pid in filter(self._filters.is_filter, self._members()):
            self._report(describe_kill(pid, "when the stop signal arrived"))
        self._kill_group()

    def _kill_group(self) -> None:
        self._is_killed = True
        host.send(-self._group, signal.SIGKILL)

    def _report(self, text: str) -> None:
        self.loss = self.loss or f"slurmstepd: error: {text}\n"

    def _members(self) -> dict[int, int]:
        """Return the live members of the group, each with its parent."""
        parents: dict[int, int] = {}
        for pid in _all_pids():
            with contextlib.suppress(ProcessLookupError):
                fields = stat_fields(pid) if os.getpgid(pid) == self._group else []
                if fields and fields[0] != ZOMBIE:
                    parents[pid] = int(fields[1])
        return parents

    def _detached_writers(self, members: dict[int, int]) -> list[int]:
        """Return the leader's descendants that have left the group, but write to a filter."""
        if time.monotonic() >= self._search_s:
            self._search_s = time.monotonic() + _SEARCH_S
            self._detached = [pid for pid in _all_pids() if pid not in members]
        inputs = {descriptor_of(pid, 0) for pid in filter(self._filters.is_filter, members)}
        inputs -= {"", os.devnull}
        mark = f"SLURM_TASK_PID={self._group}".encode()
        self._detached = [
            pid
            for pid in self._detached
            if not inputs.isdisjoint(descriptor_of(pid, fd) for fd in (1, 2))
            and mark in read_about(pid, "environ").split(b"\0")
        ]
        return self._detached


def _all_pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]
