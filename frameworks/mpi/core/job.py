"""The state machine that derives an MPI job's result from rank, task and launcher events.

A job succeeds when the launcher and every rank have exited with 0. It is terminated when:

- a rank exits non-zero or is killed by a signal;
- a proxy task exits before its ranks, or the task or its agent is lost;
- the launcher exits or is killed;
- some rank has not started within the start timeout;
- a rank exited with 0 without MPI_Finalize, and others are still running one start timeout later.
  They are presumed to be waiting for it in MPI_Init. A finalized rank may exit at any time.
"""

from __future__ import annotations

import signal
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from frameworks.mpi.core.streams import Report
from mesos_py import (
    TASK_DROPPED,
    TASK_FINISHED,
    TASK_GONE,
    TASK_GONE_BY_OPERATOR,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_UNREACHABLE,
    TaskStatus,
    is_preempted,
    is_terminal,
    short_name,
)
from mesos_py.base.exit_codes import Exit
from mesos_py.scheduler.outcomes import is_fault, is_handed_back, is_overdue

# Rank reports travel through the launcher and may arrive after the task's terminal update.
REPORT_GRACE_S: Final = 5.0

LOST: Final = 4
# The exit code of a proxy task when a rank's wrapper shell was killed.
WRAPPER_KILLED: Final = 81
_MAX_LISTED_RANKS: Final = 5


class _Cause(IntEnum):
    """The source of a failure. Lower values are more likely to be the root cause.

    Arrival order is unreliable: a killed task makes ranks on other hosts fail, and they may report
    first. Agent loss takes seconds to detect.
    """

    KILLED = 0
    AGENT = 1
    RANK = 2
    RANK_LOST_PEER = 3
    RANK_VIA_LAUNCHER = 4
    PROXY = 5
    LAUNCHER = 6


# How long to wait after a failure for a report of a more likely root cause.
SETTLE_S: Final = dict.fromkeys(_Cause, 1.0) | {_Cause.RANK_VIA_LAUNCHER: 2.5, _Cause.LAUNCHER: 2.5}
# How long to wait for terminal task updates after the launcher exits.
FINAL_UPDATES_S: Final = 2.5

_AGENT_GONE: Final = (
    TaskStatus.REASON_AGENT_REMOVED,
    TaskStatus.REASON_AGENT_REMOVED_BY_OPERATOR,
)
# Exit codes that indicate an external kill.
_KILL_CODES: Final = (WRAPPER_KILLED, 128 + signal.SIGKILL, 128 + signal.SIGTERM)
_LIMITS: Final = (
    TaskStatus.REASON_CONTAINER_LIMITATION,
    TaskStatus.REASON_CONTAINER_LIMITATION_DISK,
    TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY,
)


@dataclass(frozen=True)
class Host:
    """One proxy task, its agent and its number of ranks."""

    agent_id: str
    hostname: str
    task_id: str
    slots: int


@dataclass(frozen=True)
class JobResult:
    """The result of a job.

    Attributes:
        why: The error message, which is empty on success.
        retryable: Whether nothing ran, because an offer was lost, or because a proxy failed to
            start or was preempted before any proxy was running.
        failed_agent: The agent on which a proxy failed to start.
        interrupted: Whether a proxy was preempted or rejected by its agent. Such a launch does not
            count towards the limit on attempts.
    """

    code: int
    why: str = ""
    retryable: bool = False
    failed_agent: str = ""
    interrupted: bool = False


@dataclass
class _Rank:
    host: Host
    started: bool = False
    code: int | None = None
    entered: bool = False
    finished: bool | None = None
    ended_s: float = 0.0

    def left_early(self, reports_init: bool) -> bool:
        """Return whether the rank is known to have exited with 0 without MPI_Finalize.

        A launcher that `reports_init` handles ranks that called MPI_Init itself.
        """
        if self.code != 0:
            return False
        return self.finished is False or (
            reports_init and self.finished is None and not self.entered
        )


@dataclass
class _Task:
    host: Host
    first_rank: int
    running: bool = False
    ended_s: float | None = None
    # A proxy failure that was tolerated because all its ranks had succeeded.
    tolerated: JobResult | None = None


class Job:
    """The state of the ranks, proxies and launcher in one launch attempt."""

    def __init__(
        self,
        hosts: Sequence[Host],
        *,
        start_timeout_s: float,
        now_s: float,
        orphan_codes: Collection[int] = (),
        start_failure_codes: Collection[int] = (),
        peer_loss_codes: Collection[int] = (),
        reports_init: bool = False,
    ) -> None:
        """Create the state from the hosts and the properties of the `Backend`."""
        self._reports_init = reports_init
        self._orphan_codes = orphan_codes
        self._start_failure_codes = start_failure_codes
        self._peer_loss_codes = peer_loss_codes
        self._start_timeout_s = start_timeout_s
        self._start_until_s = now_s + start_timeout_s
        self._ranks: list[_Rank] = []
        self._tasks: dict[str, _Task] = {}
        for host in hosts:
            self._tasks[host.task_id] = _Task(host, len(self._ranks))
            self._ranks += [_Rank(host) for _ in range(host.slots)]
        # The most likely root cause so far, and the deadline for finding a better one.
        self._failure: JobResult | None = None
        self._failure_until_s = 0.0
        self._cause = _Cause.LAUNCHER
        # Set if that failure came from a proxy task.
        self._failed_task: _Task | None = None
        self._launcher_code: int | None = None
        # The launcher has seen a rank fail and is killing the others.
        self._aborting = False
        self._lost_agents: set[str] = set()
        # The launcher failed for an unknown reason, so the caller should probe the agents.
        self.unexplained = False
        self.result: JobResult | None = None

    # --- Queries ---------------------------------------------------------------------------------

    def rank_name(self, rank: int) -> str:
        return f"rank {rank} on {self._ranks[rank].host.hostname}"

    @property
    def live_tasks(self) -> list[Host]:
        """The proxy tasks for which no terminal update has arrived."""
        return [task.host for task in self._tasks.values() if task.ended_s is None]

    @property
    def awaited_tasks(self) -> list[Host]:
        """The live tasks that can still send an update, because their agent is not lost."""
        return [host for host in self.live_tasks if host.agent_id not in self._lost_agents]

    # --- Events ----------------------------------------------------------------------------------

    def on_report(self, report: Report, now_s: float) -> None:
        """Apply a report from a rank's wrapper shell."""
        if not 0 <= report.rank < len(self._ranks):
            return
        rank = self._ranks[report.rank]
        rank.started = True
        if report.finished is not None:
            rank.finished = report.finished
        if report.code is None or rank.code is not None:
            return
        rank.code, rank.ended_s = report.code, now_s
        if report.code:
            description = f"{self.rank_name(report.rank)} {describe_exit(report.code)}"
            cause = _Cause.RANK_LOST_PEER if report.code in self._peer_loss_codes else _Cause.RANK
            self._record_failure(JobResult(report.code, description), now_s, cause)

    def on_rank_failure(self, rank: int, now_s: float) -> None:
        """Record a rank failure seen by the launcher. The wrapper may die before reporting it."""
        if 0 <= rank < len(self._ranks):
            self._aborting = True
            description = f"{self.rank_name(rank)} has failed"
            self._record_failure(JobResult(1, description), now_s, _Cause.RANK_VIA_LAUNCHER)

    def entered(self, rank: int) -> None:
        """Record that a rank has called MPI_Init."""
        if 0 <= rank < len(self._ranks):
            self._ranks[rank].entered = True

    def status(self, status: TaskStatus, now_s: float) -> None:
        """Apply a task status update, ignoring unknown and already terminated tasks."""
        task = self._tasks.get(status.task_id.value)
        if task is None or task.ended_s is not None:
            return
        gone = status.reason in _AGENT_GONE and not is_handed_back(status)
        if status.state == TASK_UNREACHABLE or gone:
            self.agent_lost(task.host.agent_id, f"is lost: {status.message}", now_s)
        elif is_terminal(status.state):
            self._task_ended(task, status, now_s)
        if is_terminal(status.state):
            task.ended_s = now_s
        elif status.state == TASK_RUNNING:
            task.running = True

    def agent_lost(self, agent_id: str, why: str, now_s: float) -> None:
        """Fail the job if it has a live task on a removed or unresponsive agent."""
        self._lost_agents.add(agent_id)
        for task in self._tasks.values():
            if task.host.agent_id == agent_id and task.ended_s is None:
                message = f"agent {task.host.hostname} ({agent_id}) {why}"
                self._record_failure(JobResult(LOST, message), now_s, _Cause.AGENT)

    def on_launcher_exit(self, code: int, now_s: float) -> None:
        """Record the launcher's exit, after all its output has been processed.

        As in `subprocess`, a negative `code` is a signal number.
        """
        if self.result is not None:
            return
        self._launcher_code = code
        if self._failure is not None:
            if self._cause is _Cause.RANK_VIA_LAUNCHER and code > 0:
                why = self._failure.why.removesuffix("has failed") + describe_exit(code)
                self._failure = JobResult(code, why)
            self._failure_until_s = now_s + FINAL_UPDATES_S
        elif code:
            self._launcher_failed(code, now_s)
        elif (result := self._result_after_clean_exit()).code:
            # Open MPI 5 can exit with 0 after losing a proxy, so wait for the actual cause.
            self._record_failure(result, now_s, _Cause.LAUNCHER)
            self.unexplained = True
        else:
            self.result = result

    def _launcher_failed(self, code: int, now_s: float) -> None:
        shown = 128 - code if code < 0 else code
        gone = [n for n, rank in enumerate(self._ranks) if rank.left_early(self._reports_init)]
        after = f", after {self._names(gone)} exited without MPI_Finalize" if gone else ""
        tolerated = [task.tolerated for task in self._tasks.values() if task.tolerated is not None]
        why = f"the launcher {describe_exit(shown)}{after}"
        # The cause may be a proxy exit whose status update has not arrived yet.
        self._record_failure(
            tolerated[0] if tolerated else JobResult(shown, why), now_s, _Cause.LAUNCHER
        )
        self.unexplained = code > 0 and not tolerated
        if code < 0:
            self.result = self._failure

    def poll(self, now_s: float) -> None:
        """Check the timeouts and set `result` once the outcome is settled."""
        if self.result is not None:
            return
        for task in self._tasks.values():
            if task.ended_s is not None and now_s >= task.ended_s + REPORT_GRACE_S:
                self._check_missing_reports(task, now_s)
        self._check_start_timeout(now_s)
        self._check_early_exits(now_s)
        if self._failure is None:
            return
        all_reported = (
            self._launcher_code is not None and not self.awaited_tasks and not self.unexplained
        )
        if now_s >= self._failure_until_s or all_reported:
            self._settle()

    # --- Failure attribution ---------------------------------------------------------------------

    def _task_ended(self, task: _Task, status: TaskStatus, now_s: float) -> None:
        if status.state == TASK_FINISHED:
            return  # `poll` waits for the reports of its ranks.
        if is_overdue(status):
            overdue = JobResult(Exit.TIMED_OUT, "killed at its time limit")
            self._record_failure(overdue, now_s, _Cause.KILLED, task)
            return
        if status.exit_status.exit_code in self._orphan_codes:
            return  # The proxy exited only because the launcher did.
        explained = self._aborting and self._cause is _Cause.RANK
        if explained and status.exit_status.exit_code == WRAPPER_KILLED:
            return  # The launcher killed the wrapper.
        message = f"the proxy on {task.host.hostname}: {_describe_status(status)}"
        retryable = not task.running and status.state in (TASK_DROPPED, TASK_LOST)
        if status.exit_status.exit_code in self._start_failure_codes:
            retryable = not any(rank.started for rank in self._ranks)
        if is_preempted(status):
            retryable = not any(each.running for each in self._tasks.values())
            message += "; to protect the job, give its role a guarantee or a reservation"
        cause = _Cause.KILLED if _was_killed(status) else _Cause.PROXY
        failed_agent = task.host.agent_id if retryable and is_fault(status) else ""
        interrupted = is_handed_back(status) or is_preempted(status)
        result = JobResult(LOST, message, retryable, failed_agent, interrupted)
        self._record_failure(result, now_s, cause, task)

    def _record_failure(
        self, result: JobResult, now_s: float, cause: _Cause, task: _Task | None = None
    ) -> None:
        """Record a failure if it is the first or a more likely root cause than the current one."""
        until_s = now_s + SETTLE_S[cause]
        if self._failure is None:
            self._failure_until_s = until_s
        elif cause >= self._cause:
            return
        self._failure_until_s = min(self._failure_until_s, until_s)
        self._failure, self._cause, self._failed_task = result, cause, task
        self.unexplained = False

    def _settle(self) -> None:
        task = self._failed_task
        if self._cause is _Cause.PROXY and task is not None and self._is_done(task):
            # Proxies sometimes fail during shutdown. If that matters, the launcher fails too.
            task.tolerated, self._failure = self._failure, None
            if self._launcher_code is not None:
                self.result = (
                    self._result_after_clean_exit() if self._launcher_code == 0 else task.tolerated
                )
        else:
            self.result = self._failure

    def _result_after_clean_exit(self) -> JobResult:
        """Return the result after the launcher has exited with 0."""
        unseen = [number for number, rank in enumerate(self._ranks) if rank.code is None]
        if not unseen:
            return JobResult(0)
        why = f"the launcher exited, but no exit status was reported for {self._names(unseen)}"
        return JobResult(LOST, why)

    def _is_done(self, task: _Task) -> bool:
        """Return whether all ranks of a task have exited with 0."""
        ranks = self._ranks[task.first_rank : task.first_rank + task.host.slots]
        return all(rank.code == 0 for rank in ranks)

    def _check_missing_reports(self, task: _Task, now_s: float) -> None:
        numbers = range(task.first_rank, task.first_rank + task.host.slots)
        unseen = [number for number in numbers if self._ranks[number].code is None]
        if unseen:
            why = f"the proxy on {task.host.hostname} exited before {self._names(unseen)}"
            self._record_failure(JobResult(LOST, why), now_s, _Cause.PROXY)

    def _check_start_timeout(self, now_s: float) -> None:
        if now_s < self._start_until_s:
            return
        missing = [number for number, rank in enumerate(self._ranks) if not rank.started]
        if missing:
            waiting = sorted({self._ranks[number].host.hostname for number in missing})
            tasks = [t for t in self._tasks.values() if not t.running and t.ended_s is None]
            hint = (
                "; not running yet: " + ", ".join(t.host.hostname for t in tasks)
                if tasks
                else f"; can {', '.join(waiting)} reach the launcher (--advertise-ip)?"
            )
            within = f"within {self._start_timeout_s:g} s"
            why = f"{self._names(missing)} did not start {within}{hint}"
            self._record_failure(JobResult(LOST, why), now_s, _Cause.PROXY)

    def _check_early_exits(self, now_s: float) -> None:
        if all(rank.code is not None for rank in self._ranks):
            return
        for number, rank in enumerate(self._ranks):
            if not rank.left_early(self._reports_init):
                continue
            if now_s >= rank.ended_s + self._start_timeout_s:
                why = (
                    f"{self.rank_name(number)} exited with code 0 without MPI_Finalize, and other "
                    f"ranks are still running after {self._start_timeout_s:g} s (--start-timeout)"
                )
                self._record_failure(JobResult(1, why), now_s, _Cause.RANK)
                return

    def _names(self, numbers: Sequence[int]) -> str:
        shown = ", ".join(self.rank_name(number) for number in numbers[:_MAX_LISTED_RANKS])
        more = len(numbers) - _MAX_LISTED_RANKS
        return f"{shown} and {more} more" if more > 0 else shown


def describe_exit(code: int) -> str:
    """Describe a shell-style exit code for an error message."""
    if code > 128:
        try:
            return f"was terminated by {signal.Signals(code - 128).name}"
        except ValueError:
            pass
    if code == 127:
        return "could not be started: no such program (exit code 127)"
    if code == 126:
        return "could not be started (exit code 126)"
    return f"exited with code {code}"


def _was_killed(status: TaskStatus) -> bool:
    """Return whether a task was killed, preempted or stopped by a resource limit."""
    return (
        is_preempted(status)
        or status.state in (TASK_KILLED, TASK_GONE, TASK_GONE_BY_OPERATOR)
        or status.reason in _LIMITS
        or status.exit_status.exit_code in _KILL_CODES
    )


def _describe_status(status: TaskStatus) -> str:
    if status.exit_status.exit_code == WRAPPER_KILLED:
        return "a rank's wrapper shell was killed"
    message = "revoked for another framework" if is_preempted(status) else status.message
    name = short_name(status.state)
    return f"{name}: {message}" if message else name
