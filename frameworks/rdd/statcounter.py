"""Mergeable single-pass statistics."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterable
from typing import Any


class StatCounter:
    """The count, mean, variance, minimum and maximum of a stream of numbers.

    numpy arrays of one shape are handled element-wise. Updates follow Welford (1962) and merges
    follow Chan, Golub and LeVeque (1979), which avoids catastrophic cancellation.
    """

    def __init__(self, values: Iterable[Any] | None = None) -> None:
        self.n = 0
        self.mu: Any = 0.0
        self.m2: Any = 0.0  # the sum of squared differences from the mean
        self.maxValue: Any = -math.inf
        self.minValue: Any = math.inf
        for each in () if values is None else values:
            self.merge(each)

    def merge(self, value: Any) -> StatCounter:
        """Add one value and return `self`."""
        self.n += 1
        delta = value - self.mu
        self.mu = self.mu + delta / self.n
        self.m2 = self.m2 + delta * (value - self.mu)
        self.maxValue = _extremum(max, "maximum", self.maxValue, value)
        self.minValue = _extremum(min, "minimum", self.minValue, value)
        return self

    def mergeStats(self, other: StatCounter) -> StatCounter:
        """Merge in another StatCounter and return `self`. Raises TypeError for any other type."""
        if not isinstance(other, StatCounter):
            raise TypeError(f"Can only merge StatCounter but got {type(other)}")
        total = self.n + other.n
        if not self.n:
            self.__dict__.update(other.copy().__dict__)
        elif other.n:
            delta = other.mu - self.mu
            self.mu = self.mu + delta * (other.n / total)
            self.m2 = self.m2 + other.m2 + delta * delta * (self.n * other.n / total)
            self.maxValue = _extremum(max, "maximum", self.maxValue, other.maxValue)
            self.minValue = _extremum(min, "minimum", self.minValue, other.minValue)
            self.n = total
        return self

    def copy(self) -> StatCounter:
        """Return an independent copy."""
        return copy.deepcopy(self)

    def count(self) -> int:
        """Return the number of values."""
        return self.n

    def mean(self) -> Any:
        """Return the mean of the values."""
        return self.mu

    def sum(self) -> Any:
        """Return the sum of the values."""
        return self.n * self.mu

    def min(self) -> Any:
        """Return the smallest value, or infinity if there are none."""
        return _as_float(self.minValue)

    def max(self) -> Any:
        """Return the largest value, or negative infinity if there are none."""
        return _as_float(self.maxValue)

    def variance(self) -> Any:
        """Return the population variance, or NaN if there are no values."""
        return self.m2 / self.n if self.n else math.nan

    def sampleVariance(self) -> Any:
        """Return the sample variance, or NaN if there are fewer than two values."""
        return self.m2 / (self.n - 1) if self.n > 1 else math.nan

    def stdev(self) -> Any:
        """Return the population standard deviation."""
        return self.variance() ** 0.5

    def sampleStdev(self) -> Any:
        """Return the sample standard deviation."""
        return self.sampleVariance() ** 0.5

    def asDict(self, sample: bool = False) -> dict[str, Any]:
        """Return all statistics.  As in PySpark, `sample=False` gives the sample variance."""
        return {
            "count": self.count(),
            "mean": self.mean(),
            "sum": self.sum(),
            "min": self.min(),
            "max": self.max(),
            "stdev": self.stdev() if sample else self.sampleStdev(),
            "variance": self.variance() if sample else self.sampleVariance(),
        }

    def __repr__(self) -> str:
        return (
            f"(count: {self.count()}, mean: {self.mean()}, stdev: {self.stdev()}, "
            f"max: {self.max()}, min: {self.min()})"
        )


def _extremum(plain: Any, numpy_name: str, one: Any, other: Any) -> Any:
    if hasattr(one, "shape") or hasattr(other, "shape"):
        import numpy as np

        return getattr(np, numpy_name)(one, other)
    # NaN propagates, as in numpy.
    return other if other != other else plain(one, other)  # noqa: PLR0124


def _as_float(value: Any) -> Any:
    """Convert an integer as PySpark does, unless that loses precision."""
    return float(value) if isinstance(value, int) and abs(value) <= 2**53 else value
