"""Approximate actions: estimates with confidence intervals, computed within a timeout."""

from __future__ import annotations

import math
import queue
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from statistics import NormalDist
from typing import TYPE_CHECKING, Any, Final

from frameworks.rdd.statcounter import StatCounter
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from frameworks.rdd.api.jobs import JobContext
    from frameworks.rdd.compute.lineage import Node


_CANCEL_RETRY_S: Final = 0.1


class BoundedFloat(float):
    """An estimate whose true value is between `low` and `high` with probability `confidence`."""

    confidence: float
    low: float
    high: float

    def __new__(cls, mean: float, confidence: float, low: float, high: float) -> BoundedFloat:
        result = super().__new__(cls, mean)
        result.confidence, result.low, result.high = confidence, low, high
        return result

    def __getnewargs__(self) -> tuple[float, float, float, float]:  # type: ignore[override]
        return float(self), self.confidence, self.low, self.high


def check_arguments(timeout_ms: float, confidence: float) -> None:
    if timeout_ms < 0:
        raise InvalidValue("timeout", timeout_ms, "must not be negative")
    if not 0 <= confidence <= 1:
        raise InvalidValue("confidence", confidence, "must be between 0 and 1")


def run_with_timeout(
    ctx: JobContext,
    node: Node,
    function: Callable[[int, Iterator[Any]], Any],
    timeout_ms: float,
) -> list[Any]:
    """Run a job until the timeout and return the results of the finished partitions.

    The rest of the job is cancelled. Errors raised before the timeout propagate.
    """
    arrived: queue.Queue[Any] = queue.Queue()
    group = f"approximate-{uuid.uuid4().hex}"

    def run() -> None:
        try:
            for _, value in ctx.results(node, function):
                arrived.put((value,))
            arrived.put(None)
        except BaseException as error:
            arrived.put(error)

    with ctx.in_group(group, "approximate action"):
        job = threading.Thread(target=ctx.inherited(run), name="rdd-approximate", daemon=True)
        job.start()
    found: list[Any] = []
    until = time.monotonic() + timeout_ms / 1000
    try:
        while True:
            try:
                item = arrived.get(timeout=max(0.0, until - time.monotonic()))
            except queue.Empty:
                return found
            if item is None:
                return found
            if isinstance(item, BaseException):
                raise item
            found.append(item[0])
    finally:
        # Retry, because the job may not have been submitted at the first cancellation.
        while job.is_alive():
            ctx.runner.cancel(group, "the timeout expired")
            job.join(_CANCEL_RETRY_S)


def estimate_sum(stats: StatCounter, done: int, total: int, confidence: float) -> BoundedFloat:
    """Estimate the sum from `done` finished partitions; count and mean are both uncertain."""
    if done == total:
        return BoundedFloat(stats.sum(), 1.0, stats.sum(), stats.sum())
    if not stats.n or not done:
        return BoundedFloat(0.0, 0.0, -math.inf, math.inf)
    share = done / total
    expected = stats.n / share
    count_variance = expected * (1 - share) / share
    mean_variance = stats.sampleVariance() / stats.n if stats.n > 1 else math.inf
    variance = (
        mean_variance * count_variance
        + mean_variance * expected**2
        + count_variance * stats.mean() ** 2
    )
    return _bounded(expected * stats.mean(), variance, confidence)


def estimate_mean(stats: StatCounter, done: int, total: int, confidence: float) -> BoundedFloat:
    """Estimate the mean from the statistics of `done` finished partitions."""
    if done == total:
        return BoundedFloat(stats.mean(), 1.0, stats.mean(), stats.mean())
    if not stats.n:
        return BoundedFloat(0.0, 0.0, -math.inf, math.inf)
    variance = stats.sampleVariance() / stats.n if stats.n > 1 else math.inf
    return _bounded(stats.mean(), variance, confidence)


def _bounded(value: float, variance: float, confidence: float) -> BoundedFloat:
    if confidence >= 1 or math.isinf(variance):
        return BoundedFloat(value, confidence, -math.inf, math.inf)
    factor = NormalDist().inv_cdf(0.5 + confidence / 2)
    off = factor * math.sqrt(variance)
    return BoundedFloat(value, confidence, value - off, value + off)
