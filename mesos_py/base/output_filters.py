"""Decide when to kill the processes that the command of a run, job or step has left behind.

A shell does not wait for the filter in `exec > >(tee log)`, so the filter can still hold output
when the command exits. A *filter* is a leftover whose stdin is a pipe or a socket, or that reads a
named pipe. Filters are spared for a while. All other leftovers are killed, which closes their ends
of the filters' pipes.

The agent's warden process and `srun` import this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Callable, Collection
from typing import Final

from mesos_py.base.procfs import child_pids, descriptor_of, read_about, sleeps_in, thread_states
from mesos_py.base.syscalls import file_mode

# How long a filter may run after its input has ended.
LIMIT_S: Final = 30.0
_AT_THE_LIMIT: Final = (
    f"{LIMIT_S:g} s after the command had exited; wait for it in the command, "
    "or start it with </dev/null if it is a daemon"
)
# Any other leftover is killed when it has been idle for _IDLE_S, or else after _BUSY_S. It may be a
# filter that was only just forked, or that has already replaced its stdin.
_IDLE_S: Final = 0.1
_BUSY_S: Final = 2.0
# The mode bit of the pipe that is a task's own stdin. Any process of the task may inherit that
# pipe, so reading from it does not make a process an output filter.
TASK_STDIN: Final = stat.S_ISVTX


class OutputFilters:
    """The filters of one command. Create this object when the command has exited."""

    def __init__(
        self,
        report: Callable[[str], None],
        *,
        own_input: str | None = None,
        is_foreign: Callable[[int], bool] = lambda _: False,
    ) -> None:
        """Start the wait.

        Args:
            report: Gets a sentence about the first filter that must be killed.
            own_input: The command's stdin as `descriptor_of` names it, if it lacks TASK_STDIN.
            is_foreign: Returns whether a leftover was started by something other than the command.
        """
        self._report, self._own_input, self._is_foreign = report, own_input, is_foreign
        self._began_s = time.monotonic()
        # When each filter last had another filter writing to it, counted from the command's exit.
        self._fed_s: dict[int, float] = {}
        # When each other leftover was last seen busy, counted likewise.
        self._busy_s: dict[int, float] = {}
        self._has_reported = False

    def choose_victims(self, leftovers: Collection[int]) -> list[int]:
        """Return the processes to kill now. Call this repeatedly, until none is left.

        `leftovers` are the command's orphans. Their descendants become orphans in turn.
        """
        waited_s = time.monotonic() - self._began_s
        others = [pid for pid in leftovers if pid not in self._fed_s]
        # Look for activity first. A process that is asleep now has already set up its stdin.
        self._busy_s |= {
            pid: waited_s for pid in others if pid not in self._busy_s or _has_busy_member(pid)
        }
        filters = [pid for pid in leftovers if self.is_filter(pid)]
        outputs = {descriptor_of(pid, fd) for pid in filters for fd in (1, 2)} - {""}
        self._fed_s = {
            pid: waited_s if descriptor_of(pid, 0) in outputs else self._fed_s.get(pid, 0.0)
            for pid in filters
        }
        victims = [pid for pid in leftovers if waited_s >= self._deadline_s(pid)]
        if not self._has_reported and (overdue := self._fed_s.keys() & victims):
            self._has_reported = True
            self._report(describe_kill(min(overdue), _AT_THE_LIMIT))
        return victims

    def is_filter(self, pid: int) -> bool:
        """Return whether a leftover may still hold output of the command."""
        # A filter stays one, because it may close its input long before it has finished.
        if pid in self._fed_s:
            return True
        is_fed = self._has_piped_stdin(pid) or self._reads_a_named_pipe(pid)
        return is_fed and not self._is_foreign(pid)

    def _deadline_s(self, pid: int) -> float:
        if pid in self._fed_s:
            # The second bound ends filters that feed each other.
            return min(self._fed_s[pid] + LIMIT_S, 2 * LIMIT_S)
        return min(self._busy_s[pid] + _IDLE_S, _BUSY_S)

    def _has_piped_stdin(self, pid: int) -> bool:
        try:
            mode = file_mode(f"/proc/{pid}/fd/0")
        except OSError:
            return False
        if mode & TASK_STDIN or descriptor_of(pid, 0) == self._own_input:
            return False
        # Node.js connects its children with sockets instead of pipes.
        return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)

    def _reads_a_named_pipe(self, pid: int) -> bool:
        # Anonymous pipes do not count here, because many daemons use them internally.
        with contextlib.suppress(OSError), os.scandir(f"/proc/{pid}/fd") as entries:
            for each in entries:
                with contextlib.suppress(OSError):
                    # The permissions of the link tell how the file was opened.
                    if each.stat(follow_symlinks=False).st_mode & stat.S_IWUSR:
                        continue
                    name = descriptor_of(pid, int(each.name))
                    is_named = name.startswith("/") and name != self._own_input
                    if is_named and stat.S_ISFIFO(file_mode(each.path)):
                        return True
        return False


def describe_kill(pid: int, when: str) -> str:
    """Return a sentence about a filter that is about to be killed."""
    name = ascii(read_about(pid, "comm").strip())[2:-1]
    return f"killed {name}, which still had a pipe as its input {when}"


def _has_busy_member(pid: int) -> bool:
    """Return whether a process or a descendant computes, or waits for a disk or a full pipe."""
    family = [pid]
    for each in family:
        if not {b"R", b"D"}.isdisjoint(thread_states(each)) or b"pipe_write" in sleeps_in(each):
            return True
        family.extend(child_pids(each))
    return False
