"""Start the runs that a schedule or `after` calls for."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import attempts, dependencies, runs
from frameworks.jobs.core.spec.schedule import Schedule
from frameworks.jobs.core.state.records import Job, Wait
from frameworks.jobs.core.state.state import State
from mesos_py.config.types import duration_text

# After a restart, an active run may turn out to have finished. Overlap waits this long to learn it.
CONFIRM_S: Final = 30.0
# A schedule follows the wall clock, which can be set forward.
_CLOCK_CHECK_S: Final = 30.0


def next_time_s(job: Job) -> float | None:
    """Return the next nominal time of a job whose schedule is in force."""
    if job.spec.schedule is None or job.stopped or job.spec.paused:
        return None
    return job.spec.schedule.times.next_s(job.scheduled_until_s, job.schedule_set_s)


def fire(s: State, job: Job) -> None:
    """Start a run if one is due."""
    spec = job.spec
    if spec.schedule is not None:
        next_s = next_time_s(job)
        is_due = next_s is not None and attempts.is_due(s, job, next_s, _CLOCK_CHECK_S)
        if is_due and (spec.schedule.overlap == "allow" or not _is_in_doubt(s, job)):
            _on_schedule(s, job, spec.schedule)
    elif spec.after and not spec.paused and not job.active_runs:
        if reason := dependencies.obstacle(s, job):
            job.waits.append(Wait(0, [], reason))
        else:
            runs.start(s, job, "after")


def _is_in_doubt(s: State, job: Job) -> bool:
    until_s = s.started_s + CONFIRM_S
    if s.now_s >= until_s or all(each.confirmed for each in job.attempts.values()):
        return False
    s.wake(job, until_s)
    return True


def _on_schedule(s: State, job: Job, schedule: Schedule) -> None:
    """Handle the due times. The cursor and the run are stored in one write."""
    times, now_s, set_s = schedule.times, s.now.wall_s, job.schedule_set_s
    count, last_s = times.due(job.scheduled_until_s, now_s, set_s)
    if count > 1:
        _, earlier_s = times.due(job.scheduled_until_s, last_s - 1, set_s)
        _pass(s, job, "missed", earlier_s, "the scheduler was not running", count - 1)
    job.scheduled_until_s = last_s
    s.save(job)
    s.wake(job)
    active, next_s = job.active_runs, next_time_s(job)
    if next_s is not None and next_s <= now_s:
        _pass(s, job, "missed", last_s, "the scheduler was not running")
    elif now_s - last_s > schedule.late_s:
        _pass(s, job, "missed", last_s, f"more than {duration_text(schedule.late_s)} late")
    elif active and schedule.overlap == "skip":
        _pass(s, job, "skipped", last_s, f"run {active[-1].number} was still active")
    elif len(active) >= runs.MAX_ACTIVE_RUNS and schedule.overlap == "allow":
        _pass(s, job, "skipped", last_s, f"{len(active)} runs were still active")
    else:
        for run in active if schedule.overlap == "replace" else ():
            runs.end(s, job, run, "stopped", "replaced by the next scheduled run")
        runs.start(s, job, "schedule").scheduled_s = last_s


def _pass(s: State, job: Job, state: str, time_s: float, reason: str, count: int = 1) -> None:
    """Record times without a run. Consecutive ones share a record, so they displace no history."""
    run = next(reversed(job.runs.values()), None)
    if run is None or run.state != state:
        run = runs.add(s, job, state, "schedule")
    run.times += count
    run.scheduled_s, run.end_s, run.message = time_s, s.now.wall_s, reason
    s.save(job, run)
    s.count(job, state, count)
