"""Collect and summarize the statistics of a run, as the Omega paper defines them."""

from __future__ import annotations

import math
import statistics
from array import array
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

type Json = dict[str, Any]


@dataclass(slots=True)
class Day:
    """One scheduler's decision times and transactions in one day.

    An attempt is useful without a conflict, wasted with one, and idle if it found no room.
    """

    useful_s: float = 0.0
    wasted_s: float = 0.0
    no_room_s: float = 0.0
    succeeded: int = 0
    failed: int = 0


@dataclass(slots=True)
class JobStats:
    """The outcomes of one scheduler's jobs of one kind."""

    submitted: int = 0
    scheduled: int = 0
    abandoned: int = 0
    tasks: int = 0
    task_conflicts: int = 0
    first_attempt_conflicts: int = 0
    # From submission to the start of the first attempt, and to the last task's placement.
    waits_s: array[float] = field(default_factory=lambda: array("d"))
    until_scheduled_s: float = 0.0


class SchedulerStats:
    """The statistics of one scheduler. The run is divided into equal periods of about a day."""

    def __init__(self, name: str, days: int, day_s: float) -> None:
        self.name = name
        self.day_s = day_s
        self.days = [Day() for _ in range(days)]
        self.jobs: dict[str, JobStats] = {}

    def record(self, start_s: float, took_s: float, placed: int, conflicts: int) -> None:
        """Record an attempt, dividing its time among the days that it spans."""
        index = min(int(start_s / self.day_s), len(self.days) - 1)
        if conflicts:
            self.days[index].failed += 1
        elif placed:
            self.days[index].succeeded += 1
        while took_s > 0 and index < len(self.days):
            day = self.days[index]
            index += 1
            part_s = max(0.0, min(took_s, index * self.day_s - start_s))
            start_s, took_s = start_s + part_s, took_s - part_s
            if conflicts:
                day.wasted_s += part_s
            elif placed:
                day.useful_s += part_s
            else:
                day.no_room_s += part_s


def summarize(schedulers: Sequence[SchedulerStats], stretch: float) -> Json:
    """Summarize one or more schedulers. Times per scheduler are averaged, and counts are summed."""
    days = list(zip(*(each.days for each in schedulers), strict=True))
    period_s = schedulers[0].day_s * len(schedulers)

    def fractions(*names: str) -> list[float]:
        return [sum(getattr(d, name) for d in day for name in names) / period_s for day in days]

    busyness = fractions("useful_s", "wasted_s")
    middle = statistics.median(busyness)
    conflicts = [sum(d.failed for d in day) / max(1, sum(d.succeeded for d in day)) for day in days]
    return {
        "busyness": middle,
        "busyness_mad": statistics.median(abs(each - middle) for each in busyness),
        "busyness_without_conflicts": statistics.median(fractions("useful_s")),
        "occupied": statistics.median(fractions("useful_s", "wasted_s", "no_room_s")),
        "conflict_fraction": statistics.median(conflicts),
        "transactions": sum(d.succeeded + d.failed for day in days for d in day),
        "conflicts": sum(d.failed for day in days for d in day),
        **summarize_jobs([jobs for each in schedulers for jobs in each.jobs.values()], stretch),
    }


def summarize_jobs(parts: Sequence[JobStats], stretch: float) -> Json:
    """Summarize jobs. Waits are divided by `stretch`, and are None if no job has one."""

    def total(name: str) -> Any:
        return sum(getattr(part, name) for part in parts)

    waits = sorted(wait for part in parts for wait in part.waits_s)
    jobs, scheduled = total("submitted"), total("scheduled")
    return {
        "wait_mean_s": math.fsum(waits) / len(waits) / stretch if waits else None,
        "wait_p90_s": percentile(waits, 0.9) / stretch if waits else None,
        "scheduled_mean_s": total("until_scheduled_s") / scheduled / stretch if scheduled else None,
        "jobs": jobs,
        "scheduled": scheduled,
        "abandoned": total("abandoned"),
        "unfinished": jobs - scheduled - total("abandoned"),
        "never_started": jobs - len(waits),
        "tasks": total("tasks"),
        "task_conflicts": total("task_conflicts"),
        "first_attempt_conflicts": total("first_attempt_conflicts"),
    }


def percentile(ordered: Sequence[float], fraction: float) -> float:
    """Return the nearest-rank percentile of a sorted, non-empty sequence."""
    return ordered[max(0, math.ceil(fraction * len(ordered)) - 1)]
