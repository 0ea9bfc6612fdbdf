"""The runs of a gang, whose members start, fail and restart together.

A gang is intact while `Run.next_index` equals its number of members. Otherwise `next_index` is 0,
and every member is stopped. Storing the members takes several registry writes, but this single
field commits or aborts the launch atomically.

`Run.verdict` records whether the gang succeeds, fails or restarts once the members have ended.
`mesos_py.scheduler.gang_verdict` has the rule that sets the verdict.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Final

from frameworks.jobs.core.control import attempts
from frameworks.jobs.core.state import results
from frameworks.jobs.core.state.records import Attempt, Job, Run, Slot, Version, Wait, Want
from frameworks.jobs.core.state.rewind import UNKNOWN_RESULT
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.task_states import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_GONE,
    TASK_KILLED,
    TASK_UNREACHABLE,
)
from mesos_py.scheduler.gang_verdict import Verdict, new_verdict
from mesos_py.scheduler.outcomes import is_fault
from mesos_py.v1.types_pb2 import TaskStatus

UNREACHABLE: Final = TaskStatus(state=TASK_UNREACHABLE)
_DRAINED: Final = TaskStatus(state=TASK_KILLED, reason=TaskStatus.REASON_AGENT_DRAINING)
# A function that returns whether a gang would fit on the reachable agents if they were idle.
type CouldFit = Callable[[State, Job, Version], bool]


def run_of(job: Job, attempt: Attempt) -> Run | None:
    """Return an attempt's run if the run is active and is a gang, or else None."""
    run = job.runs.get(attempt.run)
    return run if run and run.end_s is None and job.versions[run.version].spec.task.gang else None


def on_end(s: State, job: Job, run: Run, attempt: Attempt, status: TaskStatus) -> None:
    """Update the gang's outcome in `run.verdict` after a member has ended or was lost."""
    spec = job.versions[run.version].spec
    assert spec.task.gang is not None
    is_intact = bool(run.next_index)
    if not is_intact and not run.verdict:
        # The launch was aborted, so a member's exit is neither a success nor a failure of the gang.
        return
    completes = False
    if is_intact and status.state == TASK_FINISHED:
        run.succeeded += 1
        s.save(job, run)
        leader_decides = spec.task.gang.until_leader_exits and attempt.index == 0
        completes = leader_decides or run.succeeded == run.instances
    ran = attempt.ran or status.HasField("exit_status")
    if attempt.lost_s and spec.rerun and status.state == TASK_FAILED and is_fault(status):
        # The member crashed while its agent was cut off, probably because it lost its peers.
        status = UNREACHABLE
    retry = spec.retry_policy.after(status, run.failures, ran=ran)
    current = None if is_intact else Verdict(run.verdict)
    verdict = new_verdict(current, status, retry, failures=run.failures, completes_gang=completes)
    if verdict is None:
        return
    run.verdict = verdict.value
    if verdict is Verdict.SUCCEEDED:
        run.succeeded, run.message = run.instances, ""
    else:
        run.culprit, run.message = attempt.index, f"index {attempt.index}: {attempt.message}"
        if status.state == TASK_GONE and s.rewind.holds(job.id, run.number):
            run.message = UNKNOWN_RESULT
        run.not_before_s = s.now.wall_s + retry.delay_s if retry and retry.delay_s else 0.0
        if is_fault(status):
            job.suspects[attempt.agent_id] = s.now_s
    results.record_verdict(s, job, run, attempt, status)
    abort(s, job, run)


def on_drain(s: State, job: Job, attempt: Attempt) -> None:
    """Stop a gang when a drain signals one member, because a checkpoint needs all members."""
    limit_s = attempt.extended_s or job.version_of(attempt).spec.timeout_s
    # A draining agent gives the same reason for a task that has reached its time limit.
    is_overdue = limit_s is not None and s.now.wall_s >= attempt.start_s + limit_s
    if (run := run_of(job, attempt)) is not None and run.next_index and not is_overdue:
        attempt.message = f"Its agent was drained (on {agent_name(attempt.host)})"
        on_end(s, job, run, attempt, _DRAINED)


def restart(s: State, job: Job, run: Run, message: str) -> None:
    """Restart the gang without counting the restart against the job's `retries`."""
    if run.verdict != Verdict.RESTART:
        run.verdict, run.message, run.not_before_s = Verdict.RESTART.value, message, 0.0
        abort(s, job, run)


def abort(s: State, job: Job, run: Run) -> None:
    """Mark a gang as aborted, so that the next scheduling round stops all its members."""
    run.next_index = 0
    s.save(job, run)
    s.wake(job)


def check_lost(s: State, job: Job, could_fit: CouldFit) -> None:
    """Abort the gangs with a lost member. Call this before `attempts.tend` forgets that member.

    A gang is left alone while the remaining agents are too small to run it again, because the lost
    member may still be working.
    """
    fits = cache(lambda version: not version.spec.rerun or could_fit(s, job, version))
    for attempt in job.attempts.values():
        attempt.is_awaited = False
        if not attempt.lost_s or (run := run_of(job, attempt)) is None:
            continue
        if attempts.may_give_up(s, job, attempt):
            attempt.is_awaited = bool(run.next_index) and not fits(job.versions[run.version])
            attempt.message = f"{agent_name(attempt.host)} is unreachable"
            if not attempt.is_awaited:
                on_end(s, job, run, attempt, UNREACHABLE)
        elif run.verdict in (Verdict.FAILED, Verdict.RETRY):
            # The other members probably crashed because they lost this one, so that uses no retry.
            # The gang still waits for this member to end before it starts again.
            attempt.message = f"{agent_name(attempt.host)} is unreachable"
            on_end(s, job, run, attempt, UNREACHABLE)


def settle(s: State, job: Job, run: Run) -> str:
    """Stop the members of an aborted gang. Return the run's result, or "" if there is none yet."""
    if run.next_index:
        return ""
    members = [each for each in job.attempts.values() if each.run == run.number]
    succeeded = run.verdict == Verdict.SUCCEEDED
    reason = "instance 0 has finished" if succeeded else "its gang was stopped"
    for each in members:
        attempts.stop(s, job, each, reason)
    if succeeded:
        return run.verdict
    # A lost member may yet turn out to have been interrupted, which would restart the gang.
    awaited = any(job.spec.rerun or not each.lost_s for each in members)
    if run.verdict == Verdict.FAILED and not awaited:
        run.failed, run.failed_indices = 1, [[run.culprit, run.culprit]]
        s.count(job, "failures")
        return run.verdict
    if run.verdict and not members:
        _reset(s, job, run)
    return ""


def plan(s: State, job: Job, run: Run, live: int) -> None:
    """Add a gang that has to start to `job.wants`, or to `job.waits` if it cannot start yet."""
    if run.next_index or run.verdict == Verdict.FAILED:
        return
    if live:
        reason = "waits for the gang's earlier tasks to end"
    elif not attempts.is_due(s, job, run.not_before_s):
        reason = f"backoff after failure {run.failures}: {run.message}"
    else:
        job.wants.append(Want(job.versions[run.version], run, [*map(Slot, range(run.instances))]))
        return
    job.waits.append(Wait(run.number, [(0, run.instances - 1)], reason))


def _reset(s: State, job: Job, run: Run) -> None:
    if run.verdict == Verdict.RETRY:
        run.failures += 1
        s.count(job, "failures")
    run.restarts += 1
    run.verdict, run.succeeded, run.usage, run.gpu_usage = "", 0, (), ()
    s.save(job, run)
    s.log(job, f"run {run.number} restarts its gang: {run.message}")
