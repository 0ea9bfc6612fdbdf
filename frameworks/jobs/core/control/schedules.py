"""Track a job's position in its schedule, even if the clock is set back.

`Job.scheduled_until_s` is a cursor: all scheduled times up to the cursor have been handled. A
cursor in the future means that the clock was set back, so the cursor is moved to the present. The
job's run history then prevents a scheduled time from running twice.
"""

from __future__ import annotations

import math
from typing import Final

from frameworks.jobs.core.spec.schedule import Interval, Schedule
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from mesos_py.config.types import duration_text

# If the clock is set back by less than this, the schedule waits for the clock to catch up.
_WAIT_OUT_S: Final = 60.0
# As in cron, setting the clock back by more than this means that the earlier time was wrong.
_CORRECTION_S: Final = 3 * 3600.0


def next_time_s(job: Job) -> float | None:
    """Return a job's next scheduled time, or None if the job has no active schedule."""
    if job.spec.schedule is None or job.stopped or job.spec.paused:
        return None
    times = job.spec.schedule.times
    done = _times_that_ran(job, premature=False)
    next_s = times.next_s(job.scheduled_until_s, job.schedule_set_s)
    while next_s is not None and next_s in done:
        next_s = times.next_s(next_s, job.schedule_set_s)
    return next_s


def _times_that_ran(job: Job, *, premature: bool) -> set[float]:
    """Return the scheduled times after `job.scheduled_until_s` that already have a run.

    Runs that started while the clock was wrongly ahead count only if `premature` is true.
    """
    return {
        run.scheduled_s
        for run in job.runs.values()
        if run.cause == "schedule" and not run.times and (premature or not run.premature)
        if run.scheduled_s is not None and run.scheduled_s > job.scheduled_until_s
    }


def follow_clock(s: State, job: Job, schedule: Schedule) -> None:
    """Adjust `job.scheduled_until_s` after a change of the wall clock.

    The value moves back with the clock, and forward past scheduled times that have already run.
    """
    now_s = s.now.wall_s
    if job.scheduled_until_s > now_s + _WAIT_OUT_S:
        _rewind(s, job, schedule)
    # Suppose that the 02:00 run started, and the clock was then set back by hours. If the clock
    # reaches 02:00 again normally, the first run was premature, so run again. If the clock jumps
    # forward past 02:00, setting it back was the mistake, so do not repeat the run.
    ticked = job.awaited_s is not None
    if passed := [each for each in _times_that_ran(job, premature=not ticked) if each <= now_s]:
        job.scheduled_until_s = max(passed)
        s.save(job)


def _rewind(s: State, job: Job, schedule: Schedule) -> None:
    times, now_s = schedule.times, s.now.wall_s
    back_s = job.scheduled_until_s - now_s
    for run in job.runs.values():
        is_far = (run.scheduled_s or 0) > now_s + _CORRECTION_S
        if is_far and run.cause == "schedule" and not run.times:
            run.premature = True
            s.save(job, run)
    if (
        isinstance(times, Interval)
        and times.start_s is None
        and job.schedule_set_s > now_s + min(times.every_s, _CORRECTION_S)
    ):
        # This schedule counts its intervals from the time when the job was applied, which is now in
        # the future. Move that time back by whole intervals, to preserve the schedule's phase and
        # the number of remaining runs.
        shift_s = math.ceil(back_s / times.every_s) * times.every_s
        job.schedule_set_s -= shift_s
        job.scheduled_until_s -= shift_s
    else:
        # The scheduler notices a clock jump with a delay. If the delay was short, resume the
        # schedule from the moment of the jump, so that a run that became due in between is not
        # lost.
        unnoticed_s = s.now_s - s.clock_set_s
        job.scheduled_until_s = now_s - (unnoticed_s if unnoticed_s < _WAIT_OUT_S else 0.0)
    job.awaited_s = None
    by = duration_text(round(back_s))
    s.log(job, f"the clock was set back by at least {by}; the schedule follows the new time")
