"""Keep timeouts and backoffs correct when the wall clock jumps.

Records hold Unix times, because the monotonic clock does not survive a restart. When the wall clock
jumps, the stored times are shifted equally, so that each timeout and backoff keeps its length.
Schedules follow the wall clock on purpose, and `triggers` adjusts them.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State
from mesos_py.base.clock import Now
from mesos_py.model.loans import BORROWER_SLOWDOWN
from mesos_py.model.task_units import is_short

# Smaller jumps are ignored: the wall and monotonic clocks are not read at the same instant, and NTP
# slews the wall clock.
_MIN_JUMP_S: Final = 2.0


def advance(s: State, now: Now) -> None:
    """Update `s.now`. If the wall clock has jumped, shift the stored times by the same amount."""
    jump_s = (now.wall_s - s.now.wall_s) - (now.monotonic_s - s.now.monotonic_s)
    before, s.now = s.now, now
    if abs(jump_s) >= _MIN_JUMP_S:
        s.clock_set_s = before.monotonic_s
        for job in s.jobs.values():
            _shift(s, job, jump_s)


def _shift(s: State, job: Job, jump_s: float) -> None:
    for attempt in job.attempts.values():
        if attempt.lost_s or attempt.deadline_s:
            attempt.lost_s = attempt.lost_s and attempt.lost_s + jump_s
            attempt.deadline_s = attempt.deadline_s and attempt.deadline_s + jump_s
            s.save(job, attempt)
            s.journal.seal()
    for run in _timed_runs(job):
        run.start_s += jump_s
        run.end_s = run.end_s and run.end_s + jump_s
        run.not_before_s = run.not_before_s and run.not_before_s + jump_s
        run.queued_s = run.queued_s and run.queued_s + jump_s
        s.save(job, run)
        s.journal.seal()
    if job.submission is not None and job.submission.cancel_at_s:
        job.submission.cancel_at_s += jump_s
        s.ledger.save(job.submission)
        s.journal.seal()
    job.awaited_s = None
    s.wake(job)


def limit_stored_times(s: State) -> None:
    """Clamp stored times that lie in the future because the previous scheduler's clock was ahead.

    The size of a jump across a restart is unknown, so each affected timeout or backoff starts
    again. `Retry` and `Update` use monotonic timers, and need no correction.
    """
    latest_s = s.now.wall_s + _MIN_JUMP_S
    for job in s.jobs.values():
        for attempt in job.attempts.values():
            spec = job.versions.get(attempt.version, job.current).spec
            end_s = latest_s + (attempt.extended_s or spec.timeout_s or 0)
            # A task on borrowed CPUs rightly has a later deadline.
            extra_s = (
                (spec.hard_limit_s or 0) * (BORROWER_SLOWDOWN - 1) * is_short(spec.hard_limit_s)
            )
            if attempt.lost_s > latest_s or (attempt.deadline_s or 0) > end_s + extra_s:
                attempt.lost_s = min(attempt.lost_s, latest_s)
                attempt.deadline_s = attempt.deadline_s and min(attempt.deadline_s, end_s)
                s.save(job, attempt)
                s.journal.seal()
        for run in _timed_runs(job):
            end_s = latest_s + job.spec.retry_policy.max_delay_s
            if max(run.start_s, run.end_s or 0) > latest_s or run.not_before_s > end_s:
                run.start_s = min(run.start_s, latest_s)
                run.end_s = run.end_s and min(run.end_s, latest_s)
                run.not_before_s = min(run.not_before_s, end_s)
                # Clamp an ended run only in memory. The current clock may be the wrong one, and
                # storing too early an end time would make `delete_after` delete the job too soon.
                if run.end_s is None:
                    s.save(job, run)
                    s.journal.seal()


def _timed_runs(job: Job) -> list[Run]:
    """Return the runs whose timestamps still affect timeouts, backoffs or `delete_after`."""
    return list(job.runs.values()) if "delete_after" in job.current.document else job.active_runs
