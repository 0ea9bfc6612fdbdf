"""Scheduler options. driver/scheduler_config.py derives them from Spark properties."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from mesos_py.errors import InvalidValue


@dataclass(frozen=True, slots=True, kw_only=True)
class Pool:
    """A fair scheduler pool, as in Spark's job scheduling.

    Attributes:
        weight: The pool's share of slots relative to other pools.
        min_share: Slots that the pool gets before any pool exceeds its own minimum.
        fair: Whether stages within the pool share fairly instead of running in FIFO order.
    """

    weight: float = 1.0
    min_share: int = 0
    fair: bool = False

    def __post_init__(self) -> None:
        if not 0 < self.weight < math.inf:
            raise InvalidValue("weight", self.weight, "must be above zero")
        if self.min_share < 0:
            raise InvalidValue("minShare", self.min_share, "must not be negative")

    def sort_key(self, held: int) -> float:
        """Return the pool's sort key when it holds `held` slots. The lowest is served first.

        Pools below their minimum share have negative keys, ordered by the fraction they hold.
        """
        if held < self.min_share:
            return held / self.min_share - 1.0
        return held / self.weight


DEFAULT_POOL_OPTIONS = Pool()


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulerOptions:
    """Options of the scheduler core. Invalid values raise InvalidValue.

    Attributes:
        max_failures: Failures of one task that fail its jobs.
        stage_attempts: Consecutive stage attempts allowed after fetch failures.
        wait_executor_s: How long to wait for the executor that caches a task's input.
        wait_host_s: How much longer to wait for the host of the input.
        fair: Whether pools share slots fairly instead of running jobs in FIFO order.
        pools: Pools with non-default settings, by name.
        exclude_failures: Failures within `exclude_s`, of tasks that succeeded elsewhere, that
            exclude an executor for `exclude_s`. 0 disables exclusion.
        speculation: Whether slow tasks get a speculative attempt.
        speculation_after_s: Minimum run time before speculation.
        speculation_multiplier: Minimum run time as a multiple of the stage's median.
        speculation_quantile: Fraction of the stage that must finish before speculation.
        speculation_share: Limit on speculative attempts as a fraction of running tasks.
        idle_s: Idle timeout of executors on an elastic backend.
        cached_idle_s: Idle timeout of executors that cache partitions.
        max_result_bytes: Limit on a job's results, fetched or not. 0 means unlimited.
    """

    max_failures: int = 4
    stage_attempts: int = 4
    wait_executor_s: float = 3.0
    wait_host_s: float = 3.0
    fair: bool = False
    pools: Mapping[str, Pool] = field(default_factory=dict)
    exclude_failures: int = 5
    exclude_s: float = 60.0
    speculation: bool = False
    speculation_after_s: float = 1.0
    speculation_multiplier: float = 3.0
    speculation_quantile: float = 0.9
    speculation_share: float = 0.1
    speculation_interval_s: float = 1.0
    idle_s: float = 60.0
    cached_idle_s: float = math.inf
    max_result_bytes: int = 1 << 30

    def __post_init__(self) -> None:
        for name in ("max_failures", "stage_attempts"):
            if getattr(self, name) < 1:
                raise InvalidValue(name, getattr(self, name), "must be at least 1")
        for name in ("exclude_failures", "max_result_bytes"):
            if getattr(self, name) < 0:
                raise InvalidValue(name, getattr(self, name), "must not be negative")
        for name in ("speculation_quantile", "speculation_share"):
            if not 0 <= getattr(self, name) <= 1:
                raise InvalidValue(name, getattr(self, name), "must be from 0 to 1")
        for name in (
            "wait_executor_s",
            "wait_host_s",
            "exclude_s",
            "speculation_after_s",
            "speculation_interval_s",
            "idle_s",
            "cached_idle_s",
        ):
            if not getattr(self, name) >= 0:
                raise InvalidValue(name, getattr(self, name), "must be zero or more seconds")
