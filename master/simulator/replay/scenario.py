"""The cluster on which a trace is replayed, and defaults for it that are derived from the trace."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache, reduce
from typing import Final

from master.flags import MasterFlags
from master.simulator.replay.trace import RACK, TraceJob
from master.simulator.replay.windows import Window
from mesos_py.allocation import AllocatorOptions
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.overlap import overlap
from mesos_py.resources.vector import MILLI

MAX_AGENTS: Final = 100_000
_DEFAULT_CPUS: Final = 8 * MILLI
_DEFAULT_FLAGS: Final = MasterFlags()


@dataclass(frozen=True, slots=True)
class Scenario:
    """A cluster of equal agents with an allocator and its options.

    Attributes:
        options: The allocator's options. With the job scheduler only the policies and the seed
            count, and `flags` supply the rest.
        offers_only: Whether the queue model avoids transactions, for experiments on offers.
        plan: The text of a resource plan.
        agents_per_rack: The number of agents in each rack, or 0 if the agents have no racks.
        can_pause: Whether tasks can lend their CPUs.
    """

    agents: int
    each: Resources
    allocator: str = "drf"
    options: AllocatorOptions = field(default_factory=AllocatorOptions)
    offers_only: bool = False
    flags: MasterFlags = _DEFAULT_FLAGS
    plan: str | None = None
    agents_per_rack: int = 0
    can_pause: bool = True
    reservations: tuple[Window, ...] = ()
    maintenance: tuple[Window, ...] = ()

    @property
    def name(self) -> str:
        """A short description for tables."""
        agents = "1 agent" if self.agents == 1 else f"{self.agents} agents"
        changes = {
            "policy": self.options.policies,
            "flags": self.flags != _DEFAULT_FLAGS,
            "reservations": self.reservations,
            "maintenance": self.maintenance,
            "no pausing": not self.can_pause,
        }
        return ", ".join([self.allocator, agents, *filter(changes.get, changes)])

    def require_fit(self, jobs: Sequence[TraceJob]) -> None:
        """Raise InvalidValue for the first job that would not fit the empty cluster."""
        for job in jobs:
            fitting = count_fitting(self.each, job.each)
            if not fitting:
                reason = f"does not fit on an agent with {self.each} (--agent-resources)"
                if absent := job.each.scalars.keys() - self.each.scalars.keys():
                    reason += f"; add {min(absent)} to that option"
                raise InvalidValue(job.where, str(job.each), reason)
            if job.gang and job.count > fitting * self.agents:
                reason = f"does not fit on {self.agents} agents with {self.each} (--agents)"
                raise InvalidValue(job.where, f"{job.count} x {job.each}", reason)
            if job.same_rack and not self.agents_per_rack:
                raise InvalidValue(f"{job.where}: same", RACK, "requires --agents-per-rack")
            if job.same_rack and job.count > fitting * self.agents_per_rack:
                size = self.agents_per_rack
                reason = f"does not fit in a rack of {size} agents (--agents-per-rack)"
                raise InvalidValue(job.where, f"{job.count} x {job.each}", reason)


def count_fitting(available: Resources, each: Resources) -> int:
    """Return how many tasks of a size fit into the available resources."""
    return min(available.scalars.get(name, 0) // milli for name, milli in each.scalars.items())


# Cached, so that the result's protobuf form is also built only once.
@lru_cache(maxsize=4096)
def multiple(each: Resources, count: int) -> Resources:
    """Return the resources of `count` tasks of a size."""
    return Resources({name: count * milli for name, milli in each.scalars.items() if count})


def smallest_offer(jobs: Sequence[TraceJob]) -> tuple[Resources, ...]:
    """Return a `min_offer` that skips only leftovers which no task could use."""
    common = reduce(overlap, {job.each for job in jobs})
    return (common,) if common else ()


def default_agent(jobs: Sequence[TraceJob]) -> Resources:
    """Return an agent of at least 8 CPUs that fits any task and runs out of CPUs first."""
    shapes = {job.each for job in jobs}
    cpus = max(_DEFAULT_CPUS, *(each.scalars.get("cpus", 0) for each in shapes))
    amounts = {"cpus": cpus}
    for each in shapes:
        copies = cpus // each.scalars.get("cpus", cpus)
        for name, milli in each.scalars.items():
            amounts[name] = max(amounts.get(name, 0), copies * milli)
    return Resources(amounts)


def agents_with(cpus: int, each: Resources) -> int:
    """Return how many agents of the size `each` are needed to run `cpus` one-CPU tasks."""
    return min(math.ceil(cpus / max(1, each.scalars.get("cpus", 0) // MILLI)), MAX_AGENTS)


def default_agents(jobs: Sequence[TraceJob], each: Resources) -> int:
    """Return the number of agents that covers the trace's peak usage and its largest gang."""
    changes = []
    for job in jobs:
        start_s = job.submit_s + (job.wait_s or 0.0)
        changes += [
            (start_s, job.count, job.each),
            (start_s + job.duration_s, -job.count, job.each),
        ]
    used: Counter[str] = Counter()
    tasks: Counter[Resources] = Counter()
    peak = 1.0
    for _, count, shape in sorted(changes, key=lambda change: change[:2]):
        # Count the agents that the tasks of this size need. Total usage alone is too low an
        # estimate if the tasks cannot fill an agent exactly.
        tasks[shape] += count
        peak = max(peak, tasks[shape] / max(1, count_fitting(each, shape)))
        for name, milli in shape.scalars.items():
            used[name] += count * milli
            peak = max(peak, used[name] / each.scalars.get(name, math.inf))
    for job in jobs:
        if job.gang:
            peak = max(peak, job.count / max(1, count_fitting(each, job.each)))
    return min(math.ceil(peak), MAX_AGENTS)
