"""Keep batch work from running twice after a *rewind* to an outdated registry.

A registry that is restored from a backup has no record of the work that finished later.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from frameworks.jobs.core.control import attempts, jobs, nights, runs, schedules
from frameworks.jobs.core.control.dependencies import find_parent
from frameworks.jobs.core.placement import adoption
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job, Run, Wait
from frameworks.jobs.core.state.rewind import HELD, REWIND_KEY, UNKNOWN_RESULT
from frameworks.jobs.core.state.state import State
from mesos_py.v1.registry_pb2 import Restoration

_HELD: Final = (
    "may have run since the registry was saved; "
    "`mesos-py job start` continues the run, and `mesos-py job stop` ends it"
)
# A job that waits for an orphan task must poll, because the orphan's exit does not wake the job.
_POLL_S: Final = 2.0
# How many submission numbers to skip after a registry restore. Submissions that the restore lost
# may have used their numbers in file names, so those numbers must not be reused.
_LOST_NUMBERS: Final = 1_000_000


def on_rewind(s: State, rewind: Restoration) -> None:
    """Put unfinished runs on hold and skip past scheduled times, once per registry restore."""
    if rewind.id in ("", s.rewind.id):
        return
    time_s = rewind.restore_time.nanoseconds / 1e9
    for job in s.jobs.values():
        if rewind.new_cluster:
            _stop_for_drill(s, job)
        if (next_s := schedules.next_time_s(job)) is not None and next_s <= time_s:
            _pass_over_times(s, job, time_s)
        if rewind.resume_runs:
            release(s, job)
        elif active := job.active_runs:
            _hold(s, job, active[-1])
        s.journal.seal()
        s.wake(job)
    if s.ledger.next_number > 1:
        s.ledger.skip_numbers(_LOST_NUMBERS)
    # Store the ID last. If the scheduler restarts before this write, it repeats the steps above.
    s.rewind.id = rewind.id
    s.journal.put(REWIND_KEY, rewind.id)
    s.journal.seal()


def _stop_for_drill(s: State, job: Job) -> None:
    """Stop a job and forget its tasks, because the original cluster still runs the job."""
    for attempt in list(job.attempts.values()):
        attempts.remove(s, job, attempt)
        s.journal.seal()
    if not job.stopped:
        jobs.stop(s, job, "stopped by `registry restore --new-cluster`")


def _pass_over_times(s: State, job: Job, until_s: float) -> None:
    """Mark as missed the scheduled times that may have run since the registry was saved."""
    assert job.spec.schedule is not None
    count, last_s = job.spec.schedule.times.due(job.scheduled_until_s, until_s, job.schedule_set_s)
    # `due` stops counting early after a long outage, so look up the last time separately.
    last_s = nights.last_time_s(job, until_s) or last_s
    runs.pass_over(s, job, "missed", last_s, UNKNOWN_RESULT, count)
    job.scheduled_until_s = until_s
    s.log(job, "the registry was restored or accepted; earlier scheduled times do not run")


def _hold(s: State, job: Job, last: Run) -> None:
    s.rewind.held_runs[job.id] = last.number
    s.journal.put(HELD + job.id, last.number)


def hold_applied(s: State, job: Job) -> list[str]:
    """Put a newly applied job's run on hold if orphan tasks show that the job has run before.

    Returns warnings for the user.
    """
    if not adoption.orphans_of(s, job):
        return []
    _hold(s, job, run := job.active_runs[-1])
    return [f"run {run.number} is held, because its work {_HELD}"]


def held_runs(s: State, job: Job) -> list[Run]:
    """Return the runs that a registry restore has put on hold until `job start`."""
    last = s.rewind.held_runs.get(job.id)
    return [] if last is None else [run for run in job.active_runs if run.number <= last]


def release(s: State, job: Job) -> None:
    """Resume the job's runs that a registry restore has put on hold."""
    if s.rewind.held_runs.pop(job.id, None) is not None:
        s.journal.put(HELD + job.id, None)


def _is_accounted_for(job: Job, run: Run) -> bool:
    """Return whether every index without a result is running, so that no result was lost."""
    own = (each for each in job.attempts.values() if each.run == run.number and each.confirmed)
    running = {each.index for each in own if not (each.lost_s or each.stopping or each.dying)}
    return run.ended_count + len(running) == run.instances


def withhold(s: State, job: Job) -> None:
    """Keep a batch job from launching tasks that may already have run before a registry restore."""
    if job.type != BATCH or not s.rewind.id:
        return
    if all(_is_accounted_for(job, run) for run in held_runs(s, job)):
        release(s, job)
    held, orphans = held_runs(s, job), adoption.orphans_of(s, job)
    for want in [each for each in job.wants if orphans or each.run in held]:
        assert want.run is not None
        reason = _HELD
        if want.run not in held:
            reason = (
                f"waits for task {orphans[0].task_id}, which is newer than the registry, to end"
            )
            s.wake(job, s.now_s + _POLL_S)
        job.wants.remove(want)
        # Report this reason for the run's other waiting indices too, instead of the `parallel`
        # limit.
        number = want.run.number
        job.waits = [w._replace(reason=reason) if w.run == number else w for w in job.waits]
        job.waits.append(Wait(number, want.indices, reason))


def describe(s: State, job: Job) -> str:
    """Return a warning about a batch job's results that a registry restore lost, or ""."""
    # Do not warn until the agents have reported their tasks, because a run that is on hold may then
    # resume without `job start`.
    return "" if s.rewind.hold else "; ".join(_warnings(s, job))


def _warnings(s: State, job: Job) -> Iterator[str]:
    start = f"mesos-py job start {job.name}"
    if held := held_runs(s, job):
        yield (
            f"no task starts in run {', '.join(str(run.number) for run in held)}, because work may "
            f"have run since the registry was saved; `{start}` continues and may repeat that work, "
            f"and `mesos-py job stop {job.name}` stops the job"
        )
    if orphans := adoption.orphans_of(s, job):
        yield (
            f"task {orphans[0].task_id} is newer than the registry, so its result will not be "
            "recorded; check its output, and then start any dependent jobs with `job start`"
        )
    if job.stopped:
        return
    if lost := _lost_result(job):
        remedy = f"if its work was not done, use `{start} --repeat {lost.number}`"
        yield f"run {lost.number}: {UNKNOWN_RESULT}; {remedy}"
    started_s = job.last_run.start_s if job.last_run else 0.0
    for name in job.spec.after:
        parent = find_parent(s, job.current, name)
        if parent and (lost := _lost_result(parent)) and started_s < (lost.end_s or 0.0):
            time = nights.time_text(lost.scheduled_s or lost.start_s)
            yield (
                f"after: job {name!r}, run {lost.number}: {UNKNOWN_RESULT}; if that run succeeded "
                f"and this job has not followed, use `{start} --scheduled-time {time}`"
            )


def _lost_result(job: Job) -> Run | None:
    """Return the job's latest run if it has ended with an unknown result."""
    run = next(reversed(job.runs.values()), None)
    return run if run and run.end_s and run.message == UNKNOWN_RESULT else None
