"""Recorded runs, and the comparison of a shared cluster with static partitions."""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from bench.sharing.workload import FACEBOOK, NAMES

RESOURCES: Final = ("cpus", "mem")


@dataclass(frozen=True)
class Run:
    """The record of all four workloads in one mode.

    Attributes:
        jobs: The submission and completion time of each job, by workload.
        times_s: The times at which allocations were sampled.
        shares: By resource and workload, the allocated fraction of all nodes at each sample.
    """

    jobs: dict[str, list[tuple[float, float]]]
    times_s: list[float]
    shares: dict[str, dict[str, list[float]]]

    @classmethod
    def empty(cls) -> Run:
        return cls({}, [], {resource: {name: [] for name in NAMES} for resource in RESOURCES})

    def record(self, now_s: float, shares: dict[str, dict[str, float]]) -> None:
        """Add a sample of shares by resource and workload. A missing workload holds nothing."""
        self.times_s.append(round(now_s, 1))
        for resource, name in itertools.product(RESOURCES, NAMES):
            self.shares[resource][name].append(round(shares[resource].get(name, 0.0), 4))

    def with_workload(self, name: str, other: Run) -> Run:
        """Return a copy of this run in which the results of workload `name` come from `other`.

        This is for statically partitioned runs, where each workload has its own partition.
        """
        combined = Run.empty()
        combined.jobs.update({**self.jobs, name: other.jobs[name]})
        for at_s in sorted({*self.times_s, *other.times_s}):
            shares = {
                resource: {
                    each: (other if each == name else self).share_at(resource, each, at_s)
                    for each in NAMES
                }
                for resource in RESOURCES
            }
            combined.record(at_s, shares)
        return combined

    def share_at(self, resource: str, name: str, at_s: float) -> float:
        """Return a workload's share of a resource at time `at_s`, or 0 outside of the run."""
        index = bisect.bisect_right(self.times_s, at_s)
        return self.shares[resource][name][index - 1] if index and at_s <= self.end_s else 0.0

    @property
    def end_s(self) -> float:
        return max(end_s for spans in self.jobs.values() for _, end_s in spans)

    def job_sum_s(self, name: str) -> float:
        """Return the sum of a workload's job run times, from submission to completion."""
        return sum(end_s - start_s for start_s, end_s in self.jobs[name])

    def totals(self, resource: str) -> list[float]:
        """Return the share of all workloads together at each sample."""
        return [sum(each) for each in zip(*self.shares[resource].values(), strict=True)]

    def allocated_percent(self, resource: str, until_s: float) -> float:
        """Return the mean allocation up to `until_s`."""
        return 100 * self._integral(self.totals(resource), until_s) / until_s

    def held_s(self, name: str) -> float:
        """Return the CPU time that a workload held, in seconds of the whole cluster."""
        return self._integral(self.shares["cpus"][name], self.end_s)

    def _integral(self, samples: Sequence[float], until_s: float) -> float:
        """Integrate samples over time. Each sample holds until the next one."""
        edges_s = [min(at_s, until_s) for at_s in (*self.times_s, until_s)]
        widths_s = (end_s - start_s for start_s, end_s in itertools.pairwise(edges_s))
        return sum(a * b for a, b in zip(samples, widths_s, strict=True))


@dataclass(frozen=True)
class Comparison:
    """The same jobs on static partitions and on a shared cluster."""

    static: Run
    shared: Run

    def speedup(self, name: str) -> float:
        return self.static.job_sum_s(name) / self.shared.job_sum_s(name)

    def allocated_percent(self, resource: str) -> tuple[float, float]:
        """Return the mean static and shared allocation until the first of the two runs ends.

        The slower run's tail, in which three partitions are empty, would inflate the difference.
        """
        until_s = min(self.static.end_s, self.shared.end_s)
        return (
            self.static.allocated_percent(resource, until_s),
            self.shared.allocated_percent(resource, until_s),
        )

    def gain_points(self, resource: str) -> float:
        """Return the percentage points of allocation that sharing adds."""
        static, shared = self.allocated_percent(resource)
        return shared - static


def by_seed(static: Sequence[Run], shared: Sequence[Run]) -> list[Comparison]:
    """Pair the runs of each seed. All static runs but the first have only the Facebook mix."""
    whole = [static[0], *(static[0].with_workload(FACEBOOK, each) for each in static[1:])]
    return [Comparison(*pair) for pair in zip(whole, shared, strict=True)]
