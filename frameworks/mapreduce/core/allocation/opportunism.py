"""Give idle cluster resources to the jobs that gain most from running more tasks at once.

A job always gets the slots that it asked for. Its policy decides how many it may get on top. This
follows section 6 of the Omega paper (Schwarzkopf et al., EuroSys 2013).
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from frameworks.mapreduce.core.state.job_options import SlotOptions


@dataclass(frozen=True, slots=True)
class Capacity:
    """The cluster's resources and the part that others hold, in thousandths."""

    total: Mapping[str, int]
    taken: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class Remaining:
    """A job's unfinished tasks, their mean durations, and the size of its next tasks."""

    options: SlotOptions
    maps: int
    reduces: int
    map_s: float
    reduce_s: float
    needs: Mapping[str, int]

    @property
    def runnable(self) -> int:
        """The number of tasks that could run now, since reduces wait for maps."""
        return self.maps or self.reduces

    def finish_s(self, slots: int) -> float:
        """Predict the remaining run time, assuming linear speed-up within each phase."""
        phases = (self.maps, self.map_s), (self.reduces, self.reduce_s)
        return sum(count * each_s / min(slots, count) for count, each_s in phases if count)


def plan_slots(jobs: Sequence[Remaining], capacity: Capacity) -> list[int]:
    """Return each job's slots, adding one at a time where it saves the most time."""
    slots = [job.options.requested for job in jobs]
    used = Counter(capacity.taken)
    for job in jobs:
        count = min(job.options.requested, job.runnable)
        used.update({name: count * milli for name, milli in job.needs.items()})

    def loss(index: int) -> tuple[float, int]:
        return jobs[index].finish_s(slots[index] + 1) - jobs[index].finish_s(slots[index]), index

    queue = sorted(map(loss, range(len(jobs))))
    while queue:
        _, index = heapq.heappop(queue)
        job = jobs[index]
        if slots[index] < _maximum(job) and _is_idle(job, used, capacity.total):
            slots[index] += 1
            used.update(job.needs)
            heapq.heappush(queue, loss(index))
    return slots


def _maximum(job: Remaining) -> int:
    options = job.options
    if options.policy == "relative-job-size":
        return min(job.runnable, math.floor(options.factor * options.requested))
    return job.runnable


def _is_idle(job: Remaining, used: Mapping[str, int], total: Mapping[str, int]) -> bool:
    """Return whether the job's policy considers there to be room for one more task."""
    if any(used[name] + milli > total.get(name, 0) for name, milli in job.needs.items()):
        return False
    if job.options.policy != "global-cap":
        return True
    return all(used[name] < job.options.utilization * total[name] for name in job.needs)
