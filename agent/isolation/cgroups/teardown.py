"""Killing of all processes in a cgroup, and removal of the cgroup.

On v2 with Linux 5.14 or later, this uses `cgroup.kill`. Otherwise it repeats freeze, SIGKILL and
thaw until the cgroup is empty, so that no process can escape by forking.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from typing import Final

from agent.isolation.cgroups.files import CgroupError, Group
from mesos_py.base.backoff import next_delay_s
from mesos_py.errors import Unavailable

# Timeout of one kill or removal attempt, which the caller retries, and its backoff range.
TIMEOUT_S: Final = 2.0
FIRST_PAUSE_S: Final = 0.0005
LAST_PAUSE_S: Final = 0.05
FREEZE_TIMEOUT_S: Final = 0.5

Kill = Callable[[int, int], None]


class CgroupKiller:
    """Freezes and kills the processes of cgroups in one hierarchy."""

    def __init__(self, version: int, kill: Kill = os.kill, timeout_s: float = TIMEOUT_S) -> None:
        self._v1 = version == 1
        self._kill = kill
        self._within_s = timeout_s

    def pids(self, group: Group) -> list[int]:
        """Return the pids in a cgroup and its descendants."""
        return [pid for each in group.tree() for pid in each.pids()]

    def threads(self, group: Group) -> list[int]:
        """Return the thread ids in a cgroup and its descendants.

        Unlike `pids`, this includes exiting processes that are still releasing memory.
        """
        name = "tasks" if self._v1 else "cgroup.threads"
        texts = [each.read_or_none(name) or "" for each in group.tree()]
        return [int(thread) for text in texts for thread in text.split()]

    def end(self, group: Group) -> int:
        """Kill all processes in a cgroup, wait for them and return how many there were.

        Raises Unavailable on timeout.
        """
        first = pids = self.pids(group)
        backoff = Backoff(self._within_s)
        while pids:
            self._kill_once(group)
            pids = self.pids(group)
            if pids and not backoff.sleep():
                text = f"{len(pids)} processes of {group.path} did not exit: {_format_pids(pids)}"
                raise Unavailable(text, group=group.path, pids=pids)
        return len(first)

    def _kill_once(self, group: Group) -> None:
        if not self._v1:
            try:
                group.write("cgroup.kill", "1")
                return
            except CgroupError as error:
                if not error.gone:
                    raise
        with self.frozen(group):
            for pid in self.pids(group):
                with contextlib.suppress(ProcessLookupError):
                    self._kill(pid, signal.SIGKILL)

    @contextlib.contextmanager
    def frozen(self, group: Group) -> Iterator[None]:
        """Keep the cgroup frozen inside the `with` block, on a best-effort basis."""
        self.freeze(group)
        try:
            yield
        finally:
            self.thaw(group)

    def freeze(self, group: Group) -> bool:
        """Freeze a cgroup. Return False on timeout or if there is no freezer."""
        try:
            group.write(*(("freezer.state", "FROZEN") if self._v1 else ("cgroup.freeze", "1")))
        except CgroupError as error:
            if error.gone:
                return False
            raise
        backoff = Backoff(FREEZE_TIMEOUT_S)
        while not self._is_frozen(group):
            if not backoff.sleep():
                return False
        return True

    def thaw(self, group: Group) -> None:
        try:
            group.write(*(("freezer.state", "THAWED") if self._v1 else ("cgroup.freeze", "0")))
        except CgroupError as error:
            if not error.gone:
                raise

    def _is_frozen(self, group: Group) -> bool:
        if self._v1:
            return (group.read_or_none("freezer.state") or "FROZEN").strip() == "FROZEN"
        return "frozen 0" not in (group.read_or_none("cgroup.events") or "")


def remove(group: Group, timeout_s: float = TIMEOUT_S) -> None:
    """Remove a cgroup and its descendants, if it exists.

    Exiting processes can keep it busy briefly. Raises Unavailable after `timeout_s` seconds.
    """
    if group.remove():
        return
    backoff = Backoff(timeout_s)
    while not all(each.remove() for each in group.tree()):
        if not backoff.sleep():
            raise Unavailable(f"{group.path} is in use and cannot be removed", group=group.path)


class Backoff:
    """Exponential backoff with a deadline."""

    def __init__(self, timeout_s: float) -> None:
        self._until_s = time.monotonic() + timeout_s
        self._pause_s = FIRST_PAUSE_S

    def sleep(self) -> bool:
        """Sleep for the next interval, or return False if the deadline has passed."""
        if time.monotonic() >= self._until_s:
            return False
        time.sleep(self._pause_s)
        self._pause_s = next_delay_s(self._pause_s, LAST_PAUSE_S)
        return True


def _format_pids(pids: list[int]) -> str:
    shown = ", ".join(map(str, pids[:5]))
    return shown if len(pids) <= 5 else f"{shown}, ..."
