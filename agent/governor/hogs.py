"""Mark the threads of CPU hogs with SCHED_IDLE, so that services wake up on the hogs' cores.

A hog is a container with more runnable threads than allocated CPUs. Cgroup weights divide the time
on each core, but do not decide where a thread wakes up. When all cores are busy, the kernel may
queue a waking service behind another service, unless it finds a core with only SCHED_IDLE threads.
The policy of a thread does not change the weight of its cgroup, so a hog keeps its share.
"""

from __future__ import annotations

import contextlib
import os
import resource
from collections.abc import Iterable, Mapping
from itertools import islice
from pathlib import Path
from typing import Final

from agent.isolation.cgroups.files import Group
from mesos_py.resources.vector import MILLI

# The interval for rechecking a container that is set to SCHED_IDLE. It can be long, because new
# threads inherit the policy.
RECHECK_S: Final = 5.0
# One `adjust` call stops after examining this many threads, to bound its run time. The next call
# continues with the remaining containers.
_MAX_THREADS: Final = 500
# The value of RLIMIT_NICE that allows the default priority, and nothing higher.
_NICE_ZERO: Final = 20
_CAP_SYS_NICE: Final = 1 << 23


class Hogs:
    """Sets SCHED_IDLE on containers with more runnable threads than CPUs. Methods block."""

    def __init__(self) -> None:
        self._marked: set[Group] = set()
        self._due_s: dict[Group, float] = {}

    def recover(self, groups: Iterable[Group]) -> None:
        """Track these cgroups as set to SCHED_IDLE, in case a crashed agent left them that way."""
        self._marked.update(groups)

    def adjust(self, rivals: Mapping[Group, int], now_s: float) -> None:
        """Set SCHED_IDLE on the CPU hogs among `rivals`, and clear it on all other containers.

        `rivals` maps each cgroup that competes with a service to its allocation in milli-CPUs.
        """
        for group in self._marked - rivals.keys():
            self._unmark(group)
        self._due_s = {group: self._due_s.get(group, 0.0) for group in rivals}
        examined = 0
        for group in sorted(rivals, key=self._due_s.__getitem__):
            if self._due_s[group] > now_s or examined >= _MAX_THREADS:
                break
            threads, cpus = _threads(group), -(-rivals[group] // MILLI)
            examined += 1 + len(threads)
            runnable = (each for each in threads if _is_runnable(each))
            if len(threads) > cpus and any(islice(runnable, cpus, None)):
                self._marked.add(group)
                _change_policy(threads, os.SCHED_OTHER, os.SCHED_IDLE)
            elif group in self._marked:
                self._unmark(group)
            # Examine containers with many threads less often, because each thread costs a read of
            # /proc.
            self._due_s[group] = now_s + (
                RECHECK_S if group in self._marked else len(threads) / 100
            )

    def _unmark(self, group: Group) -> None:
        self._marked.remove(group)
        _change_policy(_threads(group), os.SCHED_IDLE, os.SCHED_OTHER)


def _threads(group: Group) -> list[int]:
    text = group.read_or_none("tasks") or group.read_or_none("cgroup.threads") or ""
    # Skip ID 0, which stands for a thread in another PID namespace. System calls would interpret 0
    # as the calling thread.
    return [int(each) for each in text.split() if each != "0"]


def _is_runnable(thread: int) -> bool:
    try:
        stat = Path(f"/proc/{thread}/task/{thread}/stat").read_bytes()
    except OSError:
        return False
    return stat.rpartition(b")")[2].startswith(b" R")


def _allow_return(thread: int) -> bool:
    """Raise RLIMIT_NICE so that a thread is allowed to leave SCHED_IDLE by itself.

    Returns False if the thread would still lack that permission. Such a thread must not be set to
    SCHED_IDLE, because `pthread_create` with an explicit scheduling policy would then fail.
    """
    try:
        if 0 <= resource.prlimit(thread, resource.RLIMIT_NICE)[0] < _NICE_ZERO:
            resource.prlimit(thread, resource.RLIMIT_NICE, (_NICE_ZERO, _NICE_ZERO))
    except PermissionError:
        status = Path(f"/proc/{thread}/status").read_bytes()
        return bool(int(status.partition(b"\nCapEff:")[2].split()[0], 16) & _CAP_SYS_NICE)
    return True


def _change_policy(threads: Iterable[int], old: int, new: int) -> None:
    for each in threads:
        with contextlib.suppress(OSError):  # The thread has exited.
            if os.sched_getscheduler(each) == old and (old == os.SCHED_IDLE or _allow_return(each)):
                os.sched_setscheduler(each, new, os.sched_param(0))
