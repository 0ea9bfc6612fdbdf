"""Decide which leftover processes of a task may finish passing on its output.

A shell does not wait for the filter in `exec > >(tee log)`, so the filter can still hold output
when the task's command exits. A *filter* is a process that reads from a pipe, and writes to the
task's log or to another filter. Filters are spared for a while. All other leftovers are killed,
which also closes their ends of the filters' pipes.

The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import os
import select
import stat
import time
from collections.abc import Callable, Collection
from typing import Final

from agent.os_level import log_pipes
from agent.os_level.processes import ChooseVictims, descriptor_of, read_about, stat_fields
from agent.os_level.sandbox import closing
from agent.os_level.stdin_socket import TASK_STDIN

# How long filters may run after the command has exited.
LIMIT_S: Final = 30.0
# How long a busy process is observed before it is judged. A filter that the shell has only just
# forked has no pipe as its stdin yet.
_SETTLE_S: Final = 1.0
_BUSY_STATES: Final = (b"R", b"D")


class OutputFilters:
    """The filters of one task. Create this object when the task's command has exited."""

    def __init__(self, work_dir: str, container_id: str, relayed: Collection[str] = ()) -> None:
        """`relayed` names other pipes whose data reaches the logs, as /proc shows them."""
        self._work_dir, self._container_id = work_dir, container_id
        self._logs = tuple(f"/{each}" for each in log_pipes.paths_of(container_id))
        # The pipes that lead to a log. Each filter adds its input.
        self._routes = set(relayed)
        self._filters: set[int] = set()
        self._began_s = time.monotonic()
        self._has_reported = False

    def choose_victims(self, leftovers: Collection[int]) -> list[int]:
        """Return the processes to kill now. Call this repeatedly, until none is left.

        `leftovers` are the task's orphans. Their descendants become orphans in turn.
        """
        waited_s = time.monotonic() - self._began_s
        # Read the states first. A process that is asleep now has already set up its descriptors.
        busy = [pid for pid in leftovers if waited_s < _SETTLE_S and _is_busy(pid)]
        self._find_filters(leftovers)
        others = [pid for pid in leftovers if pid not in self._filters]
        if waited_s < LIMIT_S:
            is_unsure = any(pid in others and self._writes_to_log(pid) for pid in busy)
            return [] if is_unsure else others
        for pid in self._filters:
            self._report(pid)
        return list(leftovers)

    def _find_filters(self, leftovers: Collection[int]) -> None:
        # A known filter stays one, because it may close its input long before it has finished.
        self._filters.intersection_update(leftovers)
        while found := [
            pid
            for pid in leftovers
            if pid not in self._filters and self._writes_to_log(pid) and _reads_a_pipe(pid)
        ]:
            self._filters.update(found)
            self._routes.update(filter(None, (descriptor_of(pid, 0) for pid in found)))

    def _writes_to_log(self, pid: int) -> bool:
        targets = (descriptor_of(pid, fd) for fd in (1, 2))
        return any(each in self._routes or each.endswith(self._logs) for each in targets)

    def _report(self, pid: int) -> None:
        # An idle process is probably no filter. It may have been started with a here-document.
        if has_unread_input(pid) or _is_busy(pid) or b"pipe_write" in read_about(pid, "wchan"):
            log_pipes.mark_cut_off(self._work_dir, self._container_id)
        if not self._has_reported:
            self._has_reported = True
            name = ascii(read_about(pid, "comm").strip())[2:-1]
            notice = (
                f"mesos-py: killed {name}, which read from a pipe and was still running"
                f" {LIMIT_S:g} s after the command had exited\n"
            )
            log_pipes.add_notice(self._work_dir, self._container_id, notice)


def sparing_filters(work_dir: str) -> Callable[[str], ChooseVictims]:
    """Return the `sparing` argument for a `Processes` that tracks tasks by their container ID."""
    return lambda container_id: OutputFilters(work_dir, container_id).choose_victims


def has_unread_input(pid: int) -> bool:
    """Return whether the stdin of a process is a pipe with data in it."""
    # Check the type through O_PATH first, because opening a device could have side effects.
    with (
        contextlib.suppress(OSError),
        closing(os.open(f"/proc/{pid}/fd/0", os.O_PATH | os.O_CLOEXEC)) as handle,
    ):
        if stat.S_ISFIFO(os.fstat(handle).st_mode):
            flags = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
            with closing(os.open(f"/proc/self/fd/{handle}", flags)) as pipe:
                poll = select.poll()
                poll.register(pipe, select.POLLIN)
                return any(events & select.POLLIN for _, events in poll.poll(0))
    return False


def _reads_a_pipe(pid: int) -> bool:
    try:
        mode = os.stat(f"/proc/{pid}/fd/0").st_mode  # noqa: PTH116
    except OSError:
        return False
    return stat.S_ISFIFO(mode) and not mode & TASK_STDIN


def _is_busy(pid: int) -> bool:
    try:
        threads = os.listdir(f"/proc/{pid}/task")  # noqa: PTH208
    except OSError:
        return False
    states = (stat_fields(f"{pid}/task/{thread}") for thread in threads)
    return any(fields and fields[0] in _BUSY_STATES for fields in states)
