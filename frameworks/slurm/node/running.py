"""Supervise the tasks of a step: forward signals, enforce deadlines and collect exit codes."""

from __future__ import annotations

import math
import signal
import sys
import time
from collections.abc import Callable

from frameworks.slurm.core import signals, values
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host
from frameworks.slurm.node.task_process import POLL_S, TaskProcess

AWAITED = {
    *signals.FORWARDED,
    *(signals.SUSPEND_STEPS, signals.ABORT_STEP, signal.SIGWINCH, signal.SIGCHLD),
}
# The other ranks would wait forever for a rank that has failed. They get this long to print why.
_MPI_FAILURE_S = 5
_ABORT_S = 2


class RunningStep:
    """The child processes of one srun call. `tasks` has the environment of each rank."""

    def __init__(self, options: Options, tasks: list[Variables]) -> None:
        self._options, self._tasks = options, tasks
        # The tasks that have not ended, by rank.
        self._ranks: dict[int, TaskProcess] = {}
        self._stand_ins: set[int] = set()
        self._codes: dict[int, int] = {}
        self._notices = ""
        self._kill_s, self._is_terminated = math.inf, False

    def add(self, rank: int, task: TaskProcess, *, is_stand_in: bool) -> None:
        """Add the process of a rank."""
        self._ranks[rank] = task
        if is_stand_in:
            self._stand_ins.add(rank)

    def send(self, number: int) -> None:
        """Signal the tasks that are still running."""
        for rank, task in self._ranks.items():
            suspends = number == signals.SUSPEND_STEPS and rank not in self._stand_ins
            task.send(signal.SIGSTOP if suspends else number)

    def wait(self, poll_mpi: Callable[[float], int | None] | None) -> int:
        """Wait for all tasks, and return the step's exit code.

        `poll_mpi` is `World.exit_code` if the step has an MPI launcher.
        """
        limit_s = time.monotonic() + (values.time_limit(self._options.get("time", "0")) or math.inf)
        while self._ranks:
            left_s = min(limit_s, self._kill_s) - time.monotonic()
            pause_s = POLL_S if any(each.is_flushing for each in self._ranks.values()) else 3600
            received = signal.sigtimedwait(AWAITED, max(0, min(left_s, pause_s)))
            number = received.si_signo if received else signal.SIGCHLD
            if number == signal.SIGCHLD:
                self._reap(is_mpi=poll_mpi is not None)
            elif number in AWAITED and (number != signal.SIGWINCH or "pty" in self._options):
                self.send(signal.SIGKILL if number == signals.ABORT_STEP else number)
            if poll_mpi and poll_mpi(0) is not None:
                self._kill_after(1)
            if self._ranks and time.monotonic() >= limit_s:
                own, limit_s = self._tasks[0], math.inf
                name = f"STEP {own['SLURM_JOB_ID']}.{own['SLURM_STEP_ID']}"
                host.announce_stop(2, name, own["SLURMD_NODENAME"], "TIME LIMIT")
                self._terminate()
            if self._ranks and time.monotonic() >= self._kill_s:
                if "wait" in self._options and not self._is_terminated:
                    sys.stderr.write(f"srun: First task exited {self._options['wait']}s ago\n")
                self._kill_s = math.inf
                self.send(signal.SIGKILL)
        # The launcher has the code of MPI_Abort, after which the other ranks fail with any code.
        aborted = poll_mpi and any(self._codes.values()) and poll_mpi(_ABORT_S)
        return max(0, aborted or 0) or max(
            code if code >= 0 else 128 - code for code in self._codes.values()
        )

    def _reap(self, *, is_mpi: bool) -> None:
        for rank, task in list(self._ranks.items()):
            if (code := task.exit_code()) is None:
                continue
            del self._ranks[rank]
            self._codes[rank] = code
            self._notices += task.notice
            self._kill_after(values.number(self._options, "wait") or math.inf)
            kills = self._options.get("kill-on-bad-exit")
            if code and kills not in (None, "0"):
                self._terminate()
            elif code and is_mpi and kills is None:
                self._kill_after(_MPI_FAILURE_S)

    def _terminate(self) -> None:
        if not self._is_terminated:
            self._is_terminated = True
            self.send(signal.SIGTERM)
            self._kill_after(signals.KILL_WAIT_S)

    def _kill_after(self, seconds: float) -> None:
        self._kill_s = min(self._kill_s, time.monotonic() + seconds)

    def report(self) -> None:
        """Print a line for each task that has failed."""
        if self._notices:
            sys.stderr.write(self._notices)
        for rank, code in sorted(self._codes.items()):
            if code:
                how = f"Exited with exit code {code}" if code > 0 else signal.strsignal(-code)
                node = self._tasks[rank]["SLURMD_NODENAME"]
                sys.stderr.write(f"srun: error: {node}: task {rank}: {how}\n")
