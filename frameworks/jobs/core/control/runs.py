"""The runs of a batch job: each index executes until it succeeds or has no retries left."""

from __future__ import annotations

from collections import Counter
from typing import Final

from frameworks.jobs.core.control import (
    attempts,
    dependencies,
    dependents,
    gangs,
    notifications,
    parents,
)
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.pace import MAX_CLAIMS
from frameworks.jobs.core.state.records import Attempt, Job, Retry, Run, Slot, Wait, Want
from frameworks.jobs.core.state.rewind import UNKNOWN_RESULT
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.image_digests import (
    digest_conflict,
)
from mesos_py.model.task_states import TASK_FINISHED, TASK_GONE
from mesos_py.resources import ranges
from mesos_py.scheduler.outcomes import is_maintenance
from mesos_py.v1.types_pb2 import TaskStatus

MAX_RUNS: Final = 20
MAX_ACTIVE_RUNS: Final = 10
# No new index starts while this many indices wait for a retry. This limits the retry records.
MAX_RETRYING: Final = 1000
MAX_FAILED_RANGES: Final = 1000


def add(s: State, job: Job, state: str, cause: str) -> Run:
    """Add a run to the history, and drop the oldest ended one if necessary."""
    run = Run(max(job.runs, default=0) + 1, job.current.number, state, cause, s.now.wall_s)
    if len(job.runs) >= MAX_RUNS:
        # Keep the latest run, because dependent jobs need its result.
        kept = job.last_run
        ended = (r for r in job.runs.values() if r.end_s is not None and r.submission is None)
        oldest = next(each for each in ended if each is not kept)
        s.erase(job, job.runs.pop(oldest.number))
    job.runs[run.number] = run
    s.save(job, run)
    return run


def pass_over(s: State, job: Job, state: str, time_s: float, reason: str, count: int = 1) -> None:
    """Record `count` scheduled times that were missed or skipped.

    Consecutive times share one record, so that they do not push real runs out of the history.
    """
    run = next(reversed(job.runs.values()), None)
    if run is None or run.state != state:
        run = add(s, job, state, "schedule" if job.spec.schedule else "after")
    run.times += count
    run.scheduled_s, run.end_s, run.message = time_s, s.now.wall_s, reason
    s.save(job, run)
    s.count(job, state, count)


def start(s: State, job: Job, cause: str, time_s: float | None = None) -> Run:
    """Start a run of the current version, with `time_s` as its MESOS_PY_SCHEDULED_TIME."""
    run = add(s, job, "running", cause)
    run.instances, run.scheduled_s, run.progress_s = job.spec.instances, time_s, s.now_s
    s.save(job)
    s.wake(job)
    return run


def end(s: State, job: Job, run: Run, state: str, message: str = "") -> None:
    """End a run. The next scheduling round stops the run's remaining attempts."""
    run.state, run.end_s, run.message = state, s.now.wall_s, message or run.message
    if state != "succeeded" and run.succeeded and not job.versions[run.version].spec.task.gang:
        # Mark unfinished indices as cancelled, so that a rerun does not take them for successes.
        run.cancelled = index_sets.pack(index_sets.unpack(run.cancelled) | under_way(job, run))
    if state == "succeeded":
        job.last_success_s = s.now.wall_s
        if not (version := job.versions[run.version]).stable:
            version.stable = True
            s.save(job, version)
    notifications.on_run_end(s, job, run)
    s.count(job, state)
    s.save(job, run)
    s.wake(job)


def under_way(job: Job, run: Run) -> int:
    """Return a bit set of the run's indices that have a task or are waiting for a retry."""
    live = [each.index for each in job.attempts.values() if each.run == run.number]
    return index_sets.of(live + [r.index for r in job.retries.values() if r.run == run.number])


def settle(s: State, job: Job) -> None:
    """Stop the members of aborted gangs, and end the runs that have a result."""
    for run in job.active_runs:
        if job.versions[run.version].spec.task.gang and (result := gangs.settle(s, job, run)):
            job.last_result = result
            end(s, job, run, result)
        elif run.cancelled and run.ended_count == run.instances:
            _finish(s, job, run)
        elif (reason := _failure_limit(job, run)) and not job.has_tasks(run):
            job.last_result = "failed"
            left = run.instances - run.ended_count
            summary = f"{reason}, so {left} of {run.instances} indices were left out"
            end(s, job, run, "failed", f"{summary}; {run.message}")


def _failure_limit(job: Job, run: Run) -> str:
    """Return why a run has too many failed indices to launch another task, or ""."""
    limit = job.versions[run.version].spec.max_failures
    return f"max_failures = {limit} is reached" if run.failed >= limit else ""


def reconcile(s: State, job: Job) -> None:
    """Stop the tasks of ended runs, and fill `job.wants` and `job.waits` for the active runs."""
    active = {run.number: run for run in job.active_runs}
    leftovers = [each for each in job.attempts.values() if each.run not in active]
    for attempt in leftovers:
        attempts.stop(s, job, attempt, "its run was stopped")
    attempts.drop_retries(s, job, [r for r in job.retries.values() if r.run not in active])
    live = Counter(each.run for each in job.attempts.values())
    for run in active.values():
        was_held, run.held = run.held, False
        if not run.has_begun and (reason := _predecessor(s, job, run, leftovers)):
            run.held = True
            job.waits.append(Wait(run.number, [(0, run.instances - 1)], reason))
        elif not job.versions[run.version].spec.task.gang:
            _plan(s, job, run, live[run.number])
        else:
            gangs.plan(s, job, run, live[run.number])
        if job.spec.after and (
            reason := parents.hold(s, job, run) or dependencies.hold(s, job, run)
        ):
            withhold(job, run, reason)
            if run.has_begun and not was_held:
                _log_overlap(s, job, run)
        if was_held or run.held:
            run.progress_s = s.now_s


def _predecessor(s: State, job: Job, run: Run, leftovers: list[Attempt]) -> str:
    """Return why a run must wait for earlier runs or dependent jobs before it begins, or ""."""
    overlap = job.spec.schedule and job.spec.schedule.overlap
    if overlap == "skip" and (first := job.active_runs[0]) is not run:
        return f'waits for run {first.number} to end, because schedule.overlap is "skip"'
    if any(not (each.lost_s and overlap == "allow") for each in leftovers):
        return "waits for the tasks of a stopped run to end"
    if not (job.spec.wait_for_dependents or run.backfill):
        return ""
    if overlap != "allow" and (first := job.active_runs[0]) is not run:
        return f"waits for run {first.number} and the jobs that follow to end"
    return dependents.obstacle(s, job)


def withhold(job: Job, run: Run, reason: str, cause: str = "dependency") -> None:
    """Keep a run from launching tasks, and record the reason. Its running tasks continue."""
    run.held = True
    for want in [each for each in job.wants if each.run is run]:
        job.wants.remove(want)
        job.waits.append(Wait(run.number, want.indices, reason, cause))


def _log_overlap(s: State, job: Job, run: Run) -> None:
    """Log a warning if a parent job is busy, because it may overwrite this run's input."""
    if busy := next((each for each in parents.problems(s, job) if each.is_busy), None):
        risk = f"run {run.number} overlaps a run of job {busy.parent!r}, so its input may change"
        s.log(job, f"{risk}; wait_for_dependents in that job prevents this")


def deadline_s(s: State, job: Job, attempt: Attempt) -> float | None:
    """Return the Unix time at which an attempt that starts now times out, or None."""
    timeout_s = job.versions.get(attempt.version, job.current).spec.timeout_s
    return None if timeout_s is None else s.now.wall_s + timeout_s


def extend(s: State, job: Job, attempt: Attempt, limit_s: float) -> None:
    """Postpone a running attempt's deadline, because its agent reports a longer time limit."""
    old_s = attempt.extended_s or job.versions.get(attempt.version, job.current).spec.timeout_s
    if attempt.deadline_s and old_s:
        attempt.deadline_s += limit_s - old_s
    attempt.extended_s = limit_s
    s.save(job, attempt)
    s.wake(job)


def _plan(s: State, job: Job, run: Run, live: int) -> None:
    version = job.versions[run.version]
    retries = [each for each in job.retries.values() if each.run == run.number]
    due = sorted(each.index for each in retries if each.due_s <= s.now_s)
    if len(due) < len(retries):
        s.wake(job, min(each.due_s for each in retries if each.due_s > s.now_s))
    allowed = max(0, version.spec.parallel - live)
    reason = f"parallel = {version.spec.parallel} is reached"
    if len(retries) >= MAX_RETRYING and allowed > len(due):
        allowed, reason = len(due), f"{len(retries)} indices are waiting for a retry"
    if limit := _failure_limit(job, run):
        allowed, reason = 0, limit
    fresh = run.fresh[: max(0, allowed - len(due))]
    held = [(index, index) for index in due[allowed:]]
    held += index_sets.to_ranges(run.fresh_set(fresh[-1] + 1 if fresh else 0))
    if held:
        job.waits.append(Wait(run.number, held, reason, "limit"))
    most = len(fresh) if version.spec.task.start_gang else MAX_CLAIMS
    if slots := [Slot(index) for index in (*due[:allowed], *fresh[:most])]:
        want = Want(version, run, slots, fresh[most:])
        if not version.spec.task.start_gang:
            job.wants.append(want)
        elif want.is_gang or _has_assembled(job, run, retries):
            want.slots.sort()
            job.wants.append(want)
        else:
            job.waits.append(Wait(run.number, want.indices, "waits for the gang's other tasks"))


def _has_assembled(job: Job, run: Run, retries: list[Retry]) -> bool:
    """Return whether an independent gang has started, so that single members may be launched.

    Until then, the master may still reject the members that have been launched. The gang must then
    start again as a whole.
    """
    has_run = any(each.ran for each in job.attempts.values() if each.run == run.number)
    return has_run or bool(run.ended_count) or any(each.failures for each in retries)


def on_image_digest(s: State, job: Job, attempt: Attempt, digest: str) -> None:
    """Pin a run to the first image digest that one of its tasks reports.

    A gang is restarted if its members report different digests.
    """
    run = job.runs.get(attempt.run)
    if run is None or run.end_s is not None:
        return
    if not run.image_digest:
        run.image_digest = digest
        s.save(job, run)
    elif conflict := digest_conflict(run.image_digest, digest):
        message = f"index {attempt.index}: {conflict} (on {agent_name(attempt.host)})"
        if job.versions[run.version].spec.task.gang:
            gangs.restart(s, job, run, message)
        elif job.versions[run.version].spec.task.start_gang:
            job.last_result = "failed"
            end(s, job, run, "failed", f"{message}; pull the image or name a digest")
        elif not run.is_mixed:
            run.is_mixed = True
            s.log(job, f"run {run.number}, {message}; set docker.force_pull or name a digest")


def on_end(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Handle the end of an attempt that the scheduler was not stopping."""
    run = job.runs.get(attempt.run)
    if run is None or run.end_s is not None:
        return
    spec = job.versions[run.version].spec
    ran = attempt.ran or status.HasField("exit_status")
    if status.state == TASK_FINISHED:
        run.succeeded += 1
        run.avoidance.succeeded(attempt.index, attempt.agent_id)
    elif again := spec.retry_policy.after(status, attempt.failures, ran=ran):
        if again.failures > attempt.failures:
            s.count(job, "failures")
            run.avoidance.failed(attempt.index, attempt.agent_id, s.now_s + again.delay_s)
        attempts.retry(s, job, attempt, again.failures, again.delay_s)
        return
    else:
        if status.state == TASK_GONE and s.rewind.holds(job.id, run.number):
            run.message = run.message or UNKNOWN_RESULT
        _fail_index(run, attempt)
        s.count(job, "failures", not is_maintenance(status))
    run.progress_s, attempt.is_counted = s.now_s, True
    s.save(job, run)
    if run.ended_count == run.instances:
        _finish(s, job, run)


def _finish(s: State, job: Job, run: Run) -> None:
    if run.cancelled and not run.failed:
        count = run.instances - run.succeeded
        end(s, job, run, "stopped", f"{count} of {run.instances} indices were cancelled")
    else:
        job.last_result = "failed" if run.failed else "succeeded"
        end(s, job, run, job.last_result)


def _fail_index(run: Run, attempt: Attempt) -> None:
    run.failed += 1
    run.message = run.message or f"index {attempt.index}: {attempt.message}"
    if len(run.failed_indices) < MAX_FAILED_RANGES:
        pairs = [(low, high) for low, high in run.failed_indices]
        merged = ranges.normalised([*pairs, (attempt.index, attempt.index)])
        run.failed_indices = [list(pair) for pair in merged]
    else:
        run.unlisted = index_sets.pack(index_sets.unpack(run.unlisted) | 1 << attempt.index)
