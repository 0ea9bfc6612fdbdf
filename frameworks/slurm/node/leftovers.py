"""End what a script or a task has left behind, and give its output filters time to finish."""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import stat
import time
from termios import FIONREAD

from frameworks.slurm.node import host
from mesos_py.base.output_filters import OutputFilters, describe_kill
from mesos_py.base.procfs import ZOMBIE, all_pids, descriptor_of, read_about, sleeps_in, stat_fields

# The search for detached writers reads the descriptors of all processes, so it is done seldom.
_SEARCH_S = 0.5
# The position of `sigignore` in `stat_fields`. See proc_pid_stat(5).
_IGNORED_SIGNALS = 30


class Leftovers:
    """The members of a process group whose leader has exited.

    A daemon that has left the group keeps running, unless it holds a filter's input open.

    Attributes:
        has_lost_output: Whether a killed filter may have held output. A daemon that has merely
            inherited a pipe must not fail its job, because that would cancel dependent jobs.
    """

    def __init__(self, group: int, own_input: str) -> None:
        self._group, self._first_kill, self.has_lost_output = group, "", False
        self._filters = OutputFilters(self._report, own_input=own_input)
        self._was_empty = self._is_killed = False
        self._search_s = time.monotonic() + _SEARCH_S
        self._detached: list[int] = []

    @property
    def notice(self) -> str:
        """A line about the first filter that had to be killed, or ""."""
        verdict = "; this counts as a failure, because output may be missing" * self.has_lost_output
        return self._first_kill and f"slurmstepd: error: {self._first_kill}{verdict}\n"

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
        if overdue := list(filter(self._filters.is_filter, victims)):
            # Most filters read ahead into a buffer, so an empty pipe excuses only a daemon.
            self.has_lost_output |= not all(map(_is_background_job, overdue))
            self._check_for_loss(members)
        for pid in victims:
            host.send(pid, signal.SIGKILL)
        if len(victims) == len(orphans):
            self._kill_group()
        return not self._is_killed

    def kill(self) -> None:
        """Kill all members now, including filters."""
        self._check_for_loss(members := self._members())
        for pid in filter(self._filters.is_filter, members):
            self._report(describe_kill(pid, "when the stop signal arrived"))
        self._kill_group()

    def _check_for_loss(self, members: dict[int, int]) -> None:
        self.has_lost_output |= any(map(_holds_output, filter(self._filters.is_filter, members)))

    def _kill_group(self) -> None:
        self._is_killed = True
        host.send(-self._group, signal.SIGKILL)

    def _report(self, text: str) -> None:
        self._first_kill = self._first_kill or text

    def _members(self) -> dict[int, int]:
        """Return the live members of the group, each with its parent."""
        parents: dict[int, int] = {}
        for pid in all_pids():
            with contextlib.suppress(ProcessLookupError):
                fields = stat_fields(pid) if os.getpgid(pid) == self._group else []
                if fields and fields[0] != ZOMBIE:
                    parents[pid] = int(fields[1])
        return parents

    def _detached_writers(self, members: dict[int, int]) -> list[int]:
        """Return the leader's descendants that have left the group, but write to a filter."""
        if time.monotonic() >= self._search_s:
            self._search_s = time.monotonic() + _SEARCH_S
            self._detached = [pid for pid in all_pids() if pid not in members]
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


def _is_background_job(pid: int) -> bool:
    """Return whether a script started a process with `&`, or the process has just exited.

    POSIX has a shell make such a process ignore SIGINT. Bash does not do that for `>(...)`.
    """
    ignored = stat_fields(pid)[_IGNORED_SIGNALS:]
    return not ignored or bool(int(ignored[0]) & 1 << signal.SIGINT - 1)


def _holds_output(pid: int) -> bool:
    """Return whether a filter waits for its reader, or has input that it has not read."""
    if b"pipe_write" in sleeps_in(pid):
        return True
    try:
        pipe = os.open(f"/proc/{pid}/fd/0", os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    except OSError:
        return False
    with open(pipe, "rb", buffering=0):
        return stat.S_ISFIFO(os.fstat(pipe).st_mode) and any(fcntl.ioctl(pipe, FIONREAD, bytes(4)))
