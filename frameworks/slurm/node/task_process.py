"""A task of a step, which has ended once its process and its output filters have exited."""

from __future__ import annotations

import os
import signal
from typing import TYPE_CHECKING

from frameworks.slurm.core import signals
from frameworks.slurm.node import host

if TYPE_CHECKING:
    from frameworks.slurm.node.leftovers import Leftovers

# How often to call `exit_code` while a task has leftovers, which send no SIGCHLD.
POLL_S = 0.02
_STOPS = (signal.SIGINT, signal.SIGTERM, signal.SIGKILL, signals.ABORT_STEP)


class TaskProcess:
    """A child that leads a process group. `stdin` is a descriptor of the file that it reads."""

    def __init__(self, pid: int, stdin: int) -> None:
        self._pid = pid
        try:
            self._input = os.readlink(f"/proc/self/fd/{stdin}")
        except OSError:
            self._input = ""
        self._code: int | None = None
        self._leftovers: Leftovers | None = None

    @property
    def is_flushing(self) -> bool:
        """Whether the child has exited, but other members of its group remain."""
        return self._leftovers is not None

    @property
    def notice(self) -> str:
        """A line about the output filter that was killed, or "" if there was none."""
        return self._leftovers.notice if self._leftovers else ""

    def send(self, number: int) -> bool:
        """Signal the task's process group, and return whether it exists."""
        if self._leftovers is None:
            return host.send(-self._pid, number)
        # Other signals, such as a request for a checkpoint, would kill a filter for no reason.
        if number in _STOPS:
            self._leftovers.kill()
        return True

    def exit_code(self) -> int | None:
        """Return the exit code, -N for signal N, or None if the task has not ended.

        A task that lost output fails, even if its process exited with 0.
        """
        if self._code is None:
            self._code = host.exit_code(self._pid)
            if self._code is not None and host.send(-self._pid, 0):
                # Most tasks leave nothing behind, and this import takes several milliseconds.
                from frameworks.slurm.node.leftovers import Leftovers

                self._leftovers = Leftovers(self._pid, self._input)
        if self._leftovers is None:
            return self._code
        if self._leftovers.advance():
            return None
        return self._code or int(self._leftovers.has_lost_output)
