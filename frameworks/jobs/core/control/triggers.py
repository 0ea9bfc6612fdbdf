"""Start batch runs when a schedule is due, or when the jobs listed in `after` have succeeded."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import (
    attempts,
    dependencies,
    nights,
    parents,
    runs,
    schedules,
    stuck,
)
from frameworks.jobs.core.control.schedules import next_time_s
from frameworks.jobs.core.spec.schedule import Schedule
from frameworks.jobs.core.state.records import Job, Run, Wait
from frameworks.jobs.core.state.state import State
from mesos_py.config.types import duration_text

__all__ = ["CONFIRM_S", "fire", "next_time_s"]

# How long after a restart to wait for task statuses before applying `schedule.overlap`. A run that
# is stored as active may have finished in the meantime.
CONFIRM_S: Final = 30.0
# How often a waiting schedule checks whether the wall clock was set forward.
_CLOCK_CHECK_S: Final = 30.0
# Missed scheduled times are counted in batches. If more batches than this remain, the number is
# estimated instead.
_MAX_COUNTING_ROUNDS: Final = 10
_ABSENT: Final = "the scheduler was not running, or the clock was set forward"


def fire(s: State, job: Job) -> None:
    """Start a run if one is due."""
    spec = job.spec
    if spec.after:
        _review_gates(s, job)
    stuck.renew_outdated(s, job)
    if spec.schedule is not None:
        schedules.follow_clock(s, job, spec.schedule)
        next_s = next_time_s(job)
        if next_s is None or not attempts.is_due(s, job, next_s, _CLOCK_CHECK_S):
            job.awaited_s = next_s
        elif spec.schedule.overlap == "allow" or not _is_in_doubt(s, job):
            _on_schedule(s, job, spec.schedule)
    elif job.current.parents and not spec.paused:
        _on_parents(s, job)


def _review_gates(s: State, job: Job) -> None:
    """Recompute which of the job's dependencies only delay runs instead of triggering runs.

    The answer depends on each dependency's job type, which is unknown until that job is created.
    """
    version = job.current
    if (gates := dependencies.gates_of(s, version)) == tuple(version.gates):
        return
    version.gates = gates
    s.save(job, version)
    is_owed = not (job.active_runs or dependencies.has_run_current(job))
    if is_owed and not (version.has_trigger or version.spec.paused):
        runs.start(s, job, "apply")


def _on_parents(s: State, job: Job) -> None:
    active = job.active_runs
    if active and job.attempts:
        if job.seen and parents.has_new_results(s, job):
            job.waits.append(stuck.backlog(job, active[0]))
        return
    if obstacles := parents.obstacles(s, job):
        job.waits += [] if active else [Wait(0, [], str(each)) for each in obstacles]
        return
    time_s = parents.time_s(s, job)
    if any(run.scheduled_s == time_s and not run.has_begun for run in active):
        # A run for this scheduled time is already waiting to launch. That run will read the new
        # results, so do not start another.
        parents.mark_used(s, job)
        return
    if not all(_is_superseded(s, job, run) for run in active):
        return
    queued_s = min((stuck.give_way(s, job, run) for run in active), default=None)
    if times := parents.unused_nights(s, job):
        reason = "a newer result of its parents came before it could run"
        runs.pass_over(s, job, "skipped", times[-1], reason, len(times))
    parents.mark_used(s, job)
    runs.start(s, job, "after", time_s).queued_s = queued_s


def _is_superseded(s: State, job: Job, run: Run) -> bool:
    """Return whether a new run should replace `run`, which currently has no tasks.

    Call this when all parent jobs have new results.
    """
    if run.cause != "start" and not run.succeeded:
        return True
    return stuck.is_stuck(s, job, run, parents.period_s(s, job))


def _is_in_doubt(s: State, job: Job) -> bool:
    until_s = s.started_s + CONFIRM_S
    if s.now_s >= until_s or all(each.confirmed for each in job.attempts.values()):
        return False
    s.wake(job, until_s)
    return True


def _on_schedule(s: State, job: Job, schedule: Schedule) -> None:
    """Start a run for the latest due time, and record the earlier due times as missed.

    The run and `job.scheduled_until_s` are stored in one atomic write.
    """
    times, now_s, set_s = schedule.times, s.now.wall_s, job.schedule_set_s
    first_s = times.next_s(job.scheduled_until_s, set_s)
    count, last_s = times.due(job.scheduled_until_s, now_s, set_s)
    if count > 1:
        _, earlier_s = times.due(job.scheduled_until_s, last_s - 1, set_s)
        runs.pass_over(s, job, "missed", earlier_s, _ABSENT, count - 1)
    job.scheduled_until_s = last_s
    s.save(job)
    s.wake(job)
    next_s = next_time_s(job)
    if first_s is not None and next_s is not None and next_s <= now_s:
        runs.pass_over(s, job, "missed", last_s, _ABSENT)
        _leap(s, job, count, next_s - first_s)
    elif now_s - last_s > schedule.late_s:
        runs.pass_over(s, job, "missed", last_s, f"more than {duration_text(schedule.late_s)} late")
    else:
        _start_or_skip(s, job, schedule, last_s)


def _leap(s: State, job: Job, count: int, span_s: float) -> None:
    """Skip most of a very long gap in the schedule, and estimate the number of missed times.

    The estimate assumes `count` scheduled times in every `span_s` seconds.
    """
    until_s = s.now.wall_s - span_s
    if (rounds := (until_s - job.scheduled_until_s) / span_s) > _MAX_COUNTING_ROUNDS:
        job.scheduled_until_s = until_s
        last_s = nights.last_time_s(job, until_s) or until_s
        runs.pass_over(s, job, "missed", last_s, _ABSENT, round(rounds * count))


def _start_or_skip(s: State, job: Job, schedule: Schedule, time_s: float) -> None:
    active = job.active_runs
    if schedule.overlap == "replace":
        for run in active:
            runs.end(s, job, run, "stopped", "replaced by the next scheduled run")
    places = [stuck.give_way(s, job, run) for run in _stuck_runs(s, job, schedule)]
    if (active := job.active_runs) and schedule.overlap == "skip":
        runs.pass_over(s, job, "skipped", time_s, f"run {active[0].number} was still active")
    elif len(active) >= runs.MAX_ACTIVE_RUNS:
        runs.pass_over(s, job, "skipped", time_s, f"{len(active)} runs were still active")
    else:
        runs.start(s, job, "schedule", time_s).queued_s = min(places, default=None)


def _stuck_runs(s: State, job: Job, schedule: Schedule) -> list[Run]:
    """Return the stuck runs that must be ended so that the next scheduled run can start."""
    active = job.active_runs
    found = [run for run in active if stuck.is_stuck(s, job, run, nights.period_s(job))]
    if schedule.overlap == "allow":
        return found[:1] if len(active) >= runs.MAX_ACTIVE_RUNS else []
    # Later runs wait for the first run, so all runs are stuck if the first is.
    is_blocked = found[:1] == active[:1] and not any(job.has_tasks(run) for run in active)
    return active if is_blocked else []
