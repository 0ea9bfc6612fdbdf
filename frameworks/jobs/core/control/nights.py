"""Decide whether the results of a job's parents belong to the same schedule period.

Suppose that a job depends on A, which runs at 01:00, and on B, which runs at 03:00. A failed
yesterday. At 01:00 today, both parents have a result that the child has not used, but B's result is
22 hours older than A's. B's next result will be only 2 hours from A's, so B is *behind*, and the
child waits for B.

A *night* is one period of a schedule, of any length. Each result has a scheduled time, which a
dependent job inherits from its parents. Every such time comes from a *source*, which is an ancestor
job without dependencies in `after`.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple

from frameworks.jobs.core.spec.schedule import Cron, Interval
from frameworks.jobs.core.state.records import Job, Run

# Two schedule periods count as equal if the shorter is at least this fraction of the longer. For
# example, months of 28 and 31 days count as equal.
_SAME_PERIOD: Final = 0.85
_SAMPLED_TIMES: Final = 8
_MAX_LOOK_BACK_S: Final = 10 * 366 * 86400.0


class Result(NamedTuple):
    """The latest run of a parent job.

    `sources` holds the jobs at the start of the parent's dependency chain. Their schedules
    determine when the parent runs.
    """

    job: Job
    run: Run
    sources: frozenset[Job]

    @property
    def time_s(self) -> float:
        """The run's scheduled time, which identifies the period that the result belongs to."""
        run = self.run
        return float(int(run.start_s)) if run.scheduled_s is None else run.scheduled_s

    @property
    def period_s(self) -> float:
        """The usual time between the parent's runs, or 0 if no source job has a schedule."""
        return max(map(period_s, self.sources), default=0.0)

    def next_s(self, after_s: float) -> float:
        """Return when the parent's next schedule period begins after `after_s`, or infinity.

        If several jobs in `sources` have schedules, the latest of their next times is used.
        """
        found = (_next_s(each, after_s) for each in self.sources if each.spec.schedule)
        return max(found, default=math.inf)

    def nominal_s(self) -> float:
        """Return the last scheduled time at or before `time_s`.

        The result differs from `time_s` for a run that was started manually.
        """
        found = (last_time_s(each, self.time_s) for each in self.sources)
        return max((each for each in found if each is not None), default=self.time_s)


def time_text(time_s: float) -> str:
    """Format a Unix time in the ISO 8601 format of MESOS_PY_SCHEDULED_TIME."""
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def period_s(job: Job) -> float:
    """Return the shortest usual gap between a job's scheduled times, or 0 without a schedule."""
    return 0.0 if job.spec.schedule is None else _period_s(job.spec.schedule.times)


@lru_cache(maxsize=1024)
def _period_s(times: Cron | Interval) -> float:
    if isinstance(times, Interval):
        return times.every_s
    # Sample from a fixed start time, so that the period does not depend on today's date.
    sample = [1e9]
    while len(sample) <= _SAMPLED_TIMES and (next_s := times.next_s(sample[-1], 0)) is not None:
        sample.append(next_s)
    return min((b - a for a, b in pairwise(sample[1:])), default=_MAX_LOOK_BACK_S)


def _next_s(job: Job, after_s: float) -> float:
    assert job.spec.schedule is not None
    found = job.spec.schedule.times.next_s(after_s, job.schedule_set_s)
    return math.inf if found is None else found


def last_time_s(job: Job, until_s: float) -> float | None:
    """Return the last time of a job's schedule up to `until_s`, if there is one."""
    if job.spec.schedule is None:
        return None
    low, high = int(max(0.0, until_s - _MAX_LOOK_BACK_S)), int(until_s)
    if _next_s(job, low) > until_s:
        return None
    # A schedule can only be searched forwards. Bisect for the last second whose next scheduled time
    # is at most `until_s`.
    while high - low > 1:
        middle = (low + high) // 2
        low, high = (middle, high) if _next_s(job, middle) <= until_s else (low, middle)
    return _next_s(job, low)


def slowest(sources: Sequence[Job]) -> frozenset[Job]:
    """Return the jobs with the longest schedule period, or all jobs if none has a schedule."""
    longest_s = max(map(period_s, sources), default=0.0)
    return frozenset(each for each in sources if period_s(each) >= _SAME_PERIOD * longest_s)


def leading(results: Sequence[Result]) -> list[Result]:
    """Return the results of the parent jobs that run least often, oldest result first.

    The dependent job's run inherits the scheduled time of the last result in the list.
    """
    longest_s = max(each.period_s for each in results)
    found = (each for each in results if each.period_s >= _SAME_PERIOD * longest_s)
    return sorted(found, key=lambda each: each.time_s)


def find_stale(results: Sequence[Result]) -> tuple[Result, Result] | None:
    """Find two parent results from different schedule periods. Return (older, newer) or None."""
    leaders = leading(results)
    for position, old in enumerate(leaders):
        for new in leaders[position + 1 :]:
            if new.sources <= old.sources and old.time_s < new.time_s:
                return old, new
    newest = leaders[-1]
    paced = [each for each in leaders if not _overruns(each)]
    # A manual run can start at any time in its schedule period. Compare both the actual times and
    # the times rounded down to the schedule, and report a stale result only if both comparisons
    # find one.
    if _first_behind([(each.time_s, each) for each in paced]) and (
        behind := _first_behind([(each.nominal_s(), each) for each in paced])
    ):
        return behind, newest
    for each in results:
        next_s = math.inf if each in leaders else each.next_s(each.time_s)
        # Check the parents that run more often, such as an hourly job beside a daily job. The
        # hourly result is stale if another hourly run was due by the time of the daily result.
        if next_s <= newest.time_s and next_s <= newest.nominal_s():
            return each, newest
    return None


def _first_behind(timed: list[tuple[float, Result]]) -> Result | None:
    """Return the oldest result if waiting would bring the results closer together in time.

    Starting with the oldest result, replace each time with that parent's next scheduled time. If
    the span of the times shrinks at any step, the oldest result is behind. Otherwise return None.
    """
    timed.sort(key=lambda pair: pair[0])
    times = [time_s for time_s, _ in timed]
    span_s = times[-1] - times[0] if times else 0.0
    for position, (time_s, result) in enumerate(timed[:-1]):
        times[position] = result.next_s(time_s)
        if max(times) - min(times) < span_s:
            return timed[0][1]
    return None


def _overruns(result: Result) -> bool:
    """Return whether a job in `result.sources` keeps skipping runs because it runs too long."""
    recent = (list(each.runs.values())[-4:] for each in result.sources)
    return any(sum(run.state == "skipped" for run in runs) > 1 for runs in recent)


def is_realigned(pairs: Sequence[tuple[Result, Result]]) -> bool:
    """Return whether the parents' latest results are closer in time than the ones a child used.

    Each pair has the used and the latest result of a parent without a schedule. Suppose that a
    script starts A and then B every night, and that A fails on Monday. A's success on Tuesday looks
    like a repair, so the child runs with B's result of Monday. When B's next result turns out to be
    much closer to A's, the child must run again, or it would stay a night behind for good.
    """
    replaced = [used for used, latest in pairs if used.run is not latest.run]
    kept = [used for used, latest in pairs if used.run is latest.run]
    if not any(_failed_before(one, other) for one in kept for other in replaced):
        return False
    before = [used.time_s for used, _ in pairs]
    now = [latest.time_s for _, latest in pairs]
    return max(now) - min(now) < (max(before) - min(before)) / 2


def _failed_before(one: Result, other: Result) -> bool:
    """Return whether the result `one` follows a failure, and the run of `other` came in between.

    The failure can be a failed or stopped run of `one.job` or of a job in `one.sources`. Only
    failures since the previous success of `one.job` count.
    """
    earlier = (run for run in one.job.runs.values() if run.number < one.run.number)
    since_s = max((run.start_s for run in earlier if run.state == "succeeded"), default=0.0)
    runs = (run for job in (one.job, *one.sources) for run in job.runs.values())
    failed = (run for run in runs if run.state in ("failed", "stopped"))
    return any(since_s < run.start_s < other.run.start_s < one.run.start_s for run in failed)
