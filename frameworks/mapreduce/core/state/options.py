"""Tracker-wide scheduling options."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal

from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources

Order = Literal["fair", "fifo", "priority"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Scheduling options that apply to all of a tracker's jobs.

    Attributes:
        worker_needs: CPUs and memory for a worker, excluding its tasks.
        extension: Maps job properties to the part file extension, such as ".gz".
        worker_prefix: Prefix of worker ids.
        max_workers: Maximum number of agents used at once.
        min_slots: Maximum number of tasks to request from the master, or 0 for all.
        idle_s: Time before releasing a worker that has no tasks or needed outputs.
        refuse_s: Maximum offer filter duration.
        exclude_s: How long an agent is excluded after too many failures.
        agent_failures: Number of agent-caused failures within `exclude_s` that exclude an agent for
            all jobs.
        preempt_s: How long maps may starve before the job's reduces are preempted.
        hold_after_s: How long a job may starve before an agent is held for it.
        hold_s: Maximum time for which an agent is held for a starving job.
        stop_s: How long a stopping job waits for its attempts to end.
        heartbeat_timeout_s: Time without messages before a busy worker counts as lost. Longer than
            the master's agent timeout, because the agent may only be partitioned.
        speculate_s: Interval between checks for stragglers.
        speculative_share: Maximum fraction of a phase's running attempts that are speculative. One
            is always allowed.
        speculate_after_s: Minimum run time before an attempt counts as a straggler.
    """

    worker_needs: Resources
    extension: Callable[[Mapping[str, str]], str]
    worker_prefix: str = "worker"
    order: Order = "fair"
    max_workers: int | None = None
    min_slots: int = 0
    idle_s: float = 60.0
    refuse_s: float = 5.0
    exclude_s: float = 600.0
    agent_failures: int = 5
    preempt_s: float = 5.0
    hold_after_s: float = 30.0
    hold_s: float = 120.0
    stop_s: float = 15.0
    heartbeat_timeout_s: float = 300.0
    speculate_s: float = 1.0
    speculative_share: float = 0.1
    speculate_after_s: float = 5.0

    def __post_init__(self) -> None:
        if self.order not in ("fair", "fifo", "priority"):
            raise InvalidValue("order", self.order, "must be fair, fifo or priority")
        if self.max_workers is not None and self.max_workers < 1:
            raise InvalidValue("max_workers", self.max_workers, "must be 1 or more")
