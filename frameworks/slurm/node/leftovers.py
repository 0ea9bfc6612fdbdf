"""End what remains of a task's process group, and give its output filters time to finish."""

from __future__ import annotations

import contextlib
import os
import signal

from frameworks.slurm.node import host
from mesos_py.base.output_filters import OutputFilters, describe_kill
from mesos_py.base.procfs import ZOMBIE, stat_fields


class Leftovers:
    """The members of a process group whose leader has exited.

    Attributes:
        loss: A line about the first filter that had to be killed, or "".
    """

    def __init__(self, group: int, own_input: str) -> None:
        self._group, self.loss = group, ""
        self._filters = OutputFilters(self._report, own_input=own_input)
        self._was_empty = self._is_killed = False

    def advance(self) -> bool:
        """Kill the processes whose time is up, and return whether any must still be awaited."""
        if self._is_killed or not host.send(-self._group, 0):
            return False
        if not (orphans := self._orphans()) and not self._was_empty:
            # Only zombies remain, or the scan has missed the child of a process that just exited.
            self._was_empty = True
            return True
        self._was_empty = False
        victims = self._filters.choose_victims(orphans)
        if len(victims) == len(orphans):
            self._kill_group()
            return False
        for pid in victims:
            host.send(pid, signal.SIGKILL)
        return True

    def kill(self) -> None:
        """Kill all members now, including filters."""
        for pid in filter(self._filters.is_filter, self._orphans()):
            self._report(describe_kill(pid, "when the step was stopped"))
        self._kill_group()

    def _kill_group(self) -> None:
        self._is_killed = True
        host.send(-self._group, signal.SIGKILL)

    def _report(self, text: str) -> None:
        self.loss = self.loss or f"slurmstepd: error: {text}\n"

    def _orphans(self) -> list[int]:
        """Return the live members whose parent is not a member."""
        parents: dict[int, int] = {}
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(ProcessLookupError):
                fields = stat_fields(pid) if os.getpgid(pid) == self._group else []
                if fields and fields[0] != ZOMBIE:
                    parents[pid] = int(fields[1])
        return [pid for pid, parent in parents.items() if parent not in parents]
