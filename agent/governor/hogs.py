"""Mark the threads of CPU hogs with SCHED_IDLE, so that services wake up on the hogs' cores.

Weights only divide one core. When all cores are busy, the kernel may queue a waking service behind
another service, unless it finds a core with only SCHED_IDLE threads. The policy of a thread does
not change the weight of its cgroup, so a hog keeps its share.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping
from itertools import islice
from pathlib import Path
from typing import Final

from agent.isolation.cgroups.files import Group
from mesos_py.resources.vector import MILLI

# A marked container is examined again after this time. Its new threads inherit the policy.
RECHECK_S: Final = 5.0
# Bounds the time of one call on a large host. The next call continues with the other containers.
_MAX_THREADS: Final = 500


class Hogs:
    """Finds the containers with more runnable threads than CPUs. Methods block."""

    def __init__(self) -> None:
        self._marked: set[Group] = set()
        self._due_s: dict[Group, float] = {}

    def adjust(self, rivals: Mapping[Group, int], now_s: float) -> None:
        """Mark the hogs among `rivals`, given with their milli-CPUs, and unmark all others."""
        for group in self._marked - rivals.keys():
            self._unmark(group)
        self._due_s = {group: self._due_s.get(group, 0.0) for group in rivals}
        examined = 0
        for group in sorted(rivals, key=self._due_s.__getitem__):
            if self._due_s[group] > now_s or examined >= _MAX_THREADS:
                break
            threads, cpus = _threads(group), -(-rivals[group] // MILLI)
            examined += 1 + len(threads)
            if len(threads) > cpus and any(islice(filter(_is_runnable, threads), cpus, None)):
                self._marked.add(group)
                _change_policy(threads, os.SCHED_OTHER, os.SCHED_IDLE)
            elif group in self._marked:
                self._unmark(group)
            # A container with many sleeping threads is costly, so it is examined less often.
            self._due_s[group] = now_s + (
                RECHECK_S if group in self._marked else len(threads) / 100
            )

    def _unmark(self, group: Group) -> None:
        self._marked.remove(group)
        _change_policy(_threads(group), os.SCHED_IDLE, os.SCHED_OTHER)


def _threads(group: Group) -> list[int]:
    text = group.read_or_none("tasks") or group.read_or_none("cgroup.threads") or ""
    # A thread of another PID namespace is listed as 0, which would mean the agent itself.
    return [int(each) for each in text.split() if each != "0"]


def _is_runnable(thread: int) -> bool:
    try:
        stat = Path(f"/proc/{thread}/task/{thread}/stat").read_bytes()
    except OSError:
        return False
    return stat.rpartition(b")")[2].startswith(b" R")


def _change_policy(threads: Iterable[int], old: int, new: int) -> None:
    for each in threads:
        with contextlib.suppress(OSError):  # it has exited
            if os.sched_getscheduler(each) == old:
                os.sched_setscheduler(each, new, os.sched_param(0))
