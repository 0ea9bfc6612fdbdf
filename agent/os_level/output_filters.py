"""Decide when to kill the processes that the command of a run or job has left behind.

A shell does not wait for the filter in `exec > >(tee log)`, so the filter can still hold output
when the command exits. A *filter* is a leftover whose stdin is a pipe or a socket, or that reads a
named pipe. Filters are spared for a while. All other leftovers are killed, which closes their ends
of the filters' pipes.

The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Collection
from functools import cached_property
from typing import Final

from agent.os_level import log_pipes
from agent.os_level.processes import (
    descriptor_of,
    marked_container,
    read_about,
    sleeps_in,
    start_ticks,
)
from agent.os_level.stdin_socket import TASK_STDIN
from agent.os_level.stopping import Process, children_of, is_busy
from mesos_py.base.syscalls import file_mode

# How long a filter may run after its input has ended.
LIMIT_S: Final = 30.0
# Any other leftover is killed when it has been idle for _IDLE_S, or else after _BUSY_S. It may be a
# filter that was only just forked, or that has already replaced its stdin.
_IDLE_S: Final = 0.1
_BUSY_S: Final = 2.0


class OutputFilters:
    """The filters of one task. Create this object when the task's command has exited."""

    def __init__(self, work_dir: str, container_id: str) -> None:
        self._work_dir, self._container_id = work_dir, container_id
        self._began_s = time.monotonic()
        # When each filter last had another filter writing to it, counted from the command's exit.
        self._fed_s: dict[int, float] = {}
        # When each other leftover was last seen busy, counted likewise.
        self._busy_s: dict[int, float] = {}
        self._has_reported = False

    def choose_victims(self, leftovers: Collection[int]) -> list[int]:
        """Return the processes to kill now. Call this repeatedly, until none is left.

        `leftovers` are the task's orphans. Their descendants become orphans in turn.
        """
        if not self._is_piped:
            return list(leftovers)
        waited_s = time.monotonic() - self._began_s
        # A filter stays one, because it may close its input long before it has finished.
        others = [pid for pid in leftovers if pid not in self._fed_s]
        # Look for activity first. A process that is asleep now has already set up its stdin.
        self._busy_s |= {
            pid: waited_s for pid in others if pid not in self._busy_s or _has_busy_member(pid)
        }
        filters = [pid for pid in leftovers if pid in self._fed_s or self._is_filter(pid)]
        outputs = {descriptor_of(pid, fd) for pid in filters for fd in (1, 2)} - {""}
        self._fed_s = {
            pid: waited_s if descriptor_of(pid, 0) in outputs else self._fed_s.get(pid, 0.0)
            for pid in filters
        }
        victims = [pid for pid in leftovers if waited_s >= self._deadline_s(pid)]
        if not self._has_reported and (overdue := self._fed_s.keys() & victims):
            self._report(min(overdue))
        return victims

    @cached_property
    def _is_piped(self) -> bool:
        path = log_pipes.paths_of(self._container_id)[0]
        return os.access(f"{self._work_dir}/{path}", os.F_OK)

    def _deadline_s(self, pid: int) -> float:
        if pid in self._fed_s:
            # The second bound ends filters that feed each other.
            return min(self._fed_s[pid] + LIMIT_S, 2 * LIMIT_S)
        return min(self._busy_s[pid] + _IDLE_S, _BUSY_S)

    def _is_filter(self, pid: int) -> bool:
        if not (_has_piped_stdin(pid) or _reads_a_named_pipe(pid)):
            return False
        # A process from `exec` or SSH, such as an editor's server, is not part of the command.
        return not marked_container(pid).startswith(f"{self._container_id}..")

    def _report(self, pid: int) -> None:
        self._has_reported = True
        when = f"{LIMIT_S:g} s after the command had exited; end it or wait for it in the command"
        report_killed_filter(self._work_dir, self._container_id, pid, when)


def report_killed_filter(
    work_dir: str, container_id: str, pid: int, when: str = "at the end of the grace period"
) -> None:
    """Name a filter that is about to be killed in its task's stderr, and mark the logs as cut."""
    name = ascii(read_about(pid, "comm").strip())[2:-1]
    notice = f"mesos-py: killed {name}, which still had a pipe as its input {when}\n"
    log_pipes.mark_cut_off(work_dir, container_id)
    log_pipes.add_notice(work_dir, container_id, notice)


def _has_piped_stdin(pid: int) -> bool:
    try:
        mode = file_mode(f"/proc/{pid}/fd/0")
    except OSError:
        return False
    # Node.js connects its children with sockets instead of pipes.
    return (stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)) and not mode & TASK_STDIN


def _reads_a_named_pipe(pid: int) -> bool:
    # Anonymous pipes do not count here, because many daemons use them internally.
    with contextlib.suppress(OSError), os.scandir(f"/proc/{pid}/fd") as entries:
        for each in entries:
            with contextlib.suppress(OSError):
                # The permissions of the link tell how the file was opened.
                if each.stat(follow_symlinks=False).st_mode & stat.S_IWUSR:
                    continue
                is_named = descriptor_of(pid, int(each.name)).startswith("/")
                if is_named and stat.S_ISFIFO(file_mode(each.path)):
                    return True
    return False


def _has_busy_member(pid: int) -> bool:
    """Return whether a process or a descendant computes, or waits to write to a full pipe."""
    family = [Process(pid, parent=0, session=0, ticks=start_ticks(pid))]
    for each in family:
        if is_busy(each) or b"pipe_write" in sleeps_in(each.pid):
            return True
        family.extend(children_of([each]))
    return False
