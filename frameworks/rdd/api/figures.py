"""Actions on numbers: sums, moments, histograms, and approximate answers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial, reduce
from typing import Any, TypeVar

from frameworks.rdd.api import approximate
from frameworks.rdd.api.approximate import BoundedFloat
from frameworks.rdd.api.elements import count_elements
from frameworks.rdd.api.sampling import Sampling
from frameworks.rdd.compute import histograms, hyperloglog
from frameworks.rdd.statcounter import StatCounter

T = TypeVar("T")


class Figures(Sampling[T]):
    # --- Statistics ------------------------------------------------------------------------------

    def max(self, key: Callable[[T], Any] | None = None) -> T:
        """Return the largest element. Raises ValueError if the RDD is empty."""
        return self.reduce(partial(_most, key))

    def min(self, key: Callable[[T], Any] | None = None) -> T:
        """Return the smallest element. Raises ValueError if the RDD is empty."""
        return self.reduce(partial(_least, key))

    def sum(self) -> Any:
        """Return the sum of the elements, or 0 if the RDD is empty."""
        return sum(self.ctx.run(self.node, _sum))

    def stats(self) -> StatCounter:
        """Compute the count, mean, variance, minimum and maximum in one job."""
        parts = self.ctx.run(self.node, _stats)
        return reduce(StatCounter.mergeStats, parts, StatCounter())

    def mean(self) -> Any:
        return self.stats().mean()

    def variance(self) -> Any:
        return self.stats().variance()

    def stdev(self) -> Any:
        return self.stats().stdev()

    def sampleVariance(self) -> Any:
        """Return the sample variance, which divides by N - 1."""
        return self.stats().sampleVariance()

    def sampleStdev(self) -> Any:
        return self.stats().sampleStdev()

    def histogram(self, buckets: int | Sequence[Any]) -> tuple[Sequence[Any], list[int]]:
        """Return the bucket boundaries and the number of elements in each bucket.

        `buckets` is either a list of ascending boundaries or a number of equal-width buckets
        between the minimum and maximum. Only the last bucket includes its upper boundary. None, NaN
        and out-of-range elements are ignored.

        Raises ValueError or TypeError if the buckets are invalid or cannot be derived from the
        elements.
        """
        if isinstance(buckets, int):
            if buckets < 1:
                raise ValueError("number of buckets must be >= 1")
            ends = [each for part in self.ctx.run(self.node, histograms.span) for each in part]
            if not ends:
                raise ValueError("can not generate buckets from empty RDD")
            low, high = min(ends), max(ends)
            if low == high or buckets == 1:
                count = self.filter(histograms.comparable).count()
                return [low, high], [count]
            bounds: Sequence[Any] = histograms.evenly(low, high, buckets)
        elif isinstance(buckets, list | tuple):
            histograms.checked(buckets)
            bounds = buckets
        else:
            raise TypeError("buckets should be a list or tuple or number(int or long)")
        parts = self.ctx.run(self.node, partial(histograms.counts, bounds))
        return bounds, [sum(column) for column in zip(*parts, strict=True)] or [0] * (
            len(bounds) - 1
        )

    # --- Approximate actions ---------------------------------------------------------------------

    def countApprox(self, timeout: int, confidence: float = 0.95) -> int:
        """Estimate the count from the partitions finished within `timeout` milliseconds."""
        approximate.checked(timeout, confidence)
        counts = approximate.within(self.ctx, self.node, count_elements, timeout)
        if len(counts) == self.node.partitions:
            return sum(counts)
        return round(sum(counts) * self.node.partitions / len(counts)) if counts else 0

    def sumApprox(self, timeout: int, confidence: float = 0.95) -> BoundedFloat:
        """Estimate the sum from the partitions finished within `timeout` milliseconds."""
        stats, done = self._stats_within(timeout, confidence)
        return approximate.total(stats, done, self.node.partitions, confidence)

    def meanApprox(self, timeout: int, confidence: float = 0.95) -> BoundedFloat:
        """Estimate the mean from the partitions finished within `timeout` milliseconds."""
        stats, done = self._stats_within(timeout, confidence)
        return approximate.mean(stats, done, self.node.partitions, confidence)

    def _stats_within(self, timeout: int, confidence: float) -> tuple[StatCounter, int]:
        approximate.checked(timeout, confidence)
        parts = approximate.within(self.ctx, self.node, _stats, timeout)
        return reduce(StatCounter.mergeStats, parts, StatCounter()), len(parts)

    def countApproxDistinct(self, relativeSD: float = 0.05) -> int:
        """Estimate the number of distinct elements with HyperLogLog.

        `relativeSD` is the relative standard error. Raises ValueError if it is below 0.000017.
        """
        bits = hyperloglog.precision(relativeSD)
        parts = self.ctx.run(self.node, partial(hyperloglog.count_of, bits))
        return hyperloglog.estimate(bits, hyperloglog.merged(parts))


def _most(key: Any, left: Any, right: Any) -> Any:
    return max(left, right, key=key)


def _least(key: Any, left: Any, right: Any) -> Any:
    return min(left, right, key=key)


def _sum(split: int, elements: Iterator[Any]) -> Any:
    return sum(elements)


def _stats(split: int, elements: Iterator[Any]) -> StatCounter:
    return StatCounter(elements)
