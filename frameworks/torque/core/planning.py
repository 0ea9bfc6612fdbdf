"""Planning of the nodes to start for queued jobs.

The batch server places jobs itself; the planner only predicts that placement. It takes jobs in
queue order and places each completely or not at all, first on running or starting nodes and then on
offers.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from frameworks.torque.core.records import NOTHING, Job, Size, size_of

# Maximum number of jobs of one array to plan per round.
MAX_ARRAY_JOBS = 1000


@dataclass(frozen=True, slots=True)
class Capacity:
    """The capacity offered on one agent.

    Attributes:
        max_lifetime_s: The time limit of a node, or None if there is none.
        reserved: The part of `size` that is reserved for the role. Nodes use it first.
    """

    offer_id: str
    agent_id: str
    hostname: str
    size: Size
    max_lifetime_s: float | None = None
    reserved: Size = NOTHING


@dataclass(slots=True)
class PlannedNode:
    """A node to start on an offer. `size` excludes the daemon's overhead."""

    capacity: Capacity
    size: Size


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Constraints on the nodes that one plan may start.

    Attributes:
        nodes: The maximum number of new nodes.
        size: Their maximum total size, including overhead but not reserved resources.
        overhead: The resources that each node daemon needs for itself.
        one_per_agent: An agent can run only one node, so that node takes the whole offer.
    """

    nodes: int
    size: Size
    overhead: Size
    one_per_agent: bool


@dataclass(slots=True)
class Plan:
    """The result of a planning round.

    Attributes:
        starts: The nodes to start.
        used: The existing nodes that queued jobs are expected to use.
        unplaced: The jobs that did not fit.
        placed: By job id, how many jobs of an unplaced array did fit.
        free: The capacity of the existing nodes that is left.
    """

    starts: list[PlannedNode] = field(default_factory=list)
    used: set[str] = field(default_factory=set)
    unplaced: list[Job] = field(default_factory=list)
    placed: dict[str, int] = field(default_factory=dict)
    free: dict[str, Size] = field(default_factory=dict)


def plan(
    jobs: Iterable[Job],
    nodes: dict[str, Size],
    capacities: Sequence[Capacity],
    limits: Limits,
    lifetimes_s: Mapping[str, float] | None = None,
) -> Plan:
    """Decide which nodes to start.

    Args:
        jobs: The waiting jobs in scheduling order.
        nodes: The free capacity of running and starting nodes, by name.
        capacities: The offered capacity, at most one entry per agent.
        lifetimes_s: The time that is left to the nodes that have a deadline, by name.
    """
    planner = _Planner(nodes, capacities, limits, lifetimes_s or {})
    # Capacity only shrinks during a round, so a shape that failed once can be skipped.
    failed_shapes: set[tuple[int, Size, float | None, bool]] = set()
    for job in jobs:
        shape = (job.nodes, size_of(job), job.walltime_s, job.packable)
        for placed in range(min(job.count, MAX_ARRAY_JOBS)):
            if shape in failed_shapes or not planner.place(job):
                failed_shapes.add(shape)
                planner.result.unplaced.append(job)
                planner.result.placed[job.job_id] = placed
                break
    if limits.one_per_agent:
        planner.fill_offers()
    return planner.result


class _Planner:
    def __init__(
        self,
        nodes: dict[str, Size],
        capacities: Sequence[Capacity],
        limits: Limits,
        lifetimes_s: Mapping[str, float],
    ) -> None:
        self.result = Plan(free=dict(nodes))
        self._lifetimes_s = lifetimes_s
        self._capacities = {capacity.offer_id: capacity for capacity in capacities}
        self._remaining = {capacity.offer_id: capacity.size for capacity in capacities}
        self._share = limits.size.above(NOTHING)
        self._limits = limits

    def place(self, job: Job) -> bool:
        """Allocate all nodes of a job, or change nothing and return False."""
        if job.packable:
            return self._place_slots(job)
        need = size_of(job)
        names = [
            name
            for name, free in self.result.free.items()
            if free.contains(need) and ends_within(job, self._lifetimes_s.get(name))
        ][: job.nodes]
        missing = job.nodes - len(names)
        grown: list[int] = []
        share = self._share
        left = dict(self._remaining)
        for index, start in enumerate(self.result.starts):
            if len(grown) == missing:
                break
            if (cost := _take(left, start.capacity, share, need, job)) is not None:
                share -= cost
                grown.append(index)
        opened, share = self._choose_offers(missing - len(grown), need, job, left, share)
        if len(grown) + len(opened) < missing:
            return False
        self._commit(need, names, grown, opened)
        self._share, self._remaining = share, left
        return True

    def _place_slots(self, job: Job) -> bool:
        before = copy.deepcopy((self.result, self._remaining, self._share))
        slot = replace(job, nodes=1, packable=False)
        if all(self.place(slot) for _ in range(job.nodes)):
            return True
        self.result, self._remaining, self._share = before
        return False

    def _choose_offers(
        self, count: int, need: Size, job: Job, left: dict[str, Size], share: Size
    ) -> tuple[list[Capacity], Size]:
        """Choose offers for up to `count` new nodes, round-robin.

        `share` is the budget of unreserved resources. Returns the offers and the remaining budget.
        """
        taken: list[Capacity] = []
        allowed = min(count, self._limits.nodes - len(self.result.starts))
        started = {start.capacity.offer_id for start in self.result.starts}
        while len(taken) < allowed:
            before = len(taken)
            for capacity in self._capacities.values():
                if len(taken) == allowed:
                    break
                if self._limits.one_per_agent and capacity.offer_id in started:
                    continue
                whole = need + self._limits.overhead
                if (cost := _take(left, capacity, share, whole, job)) is not None:
                    share -= cost
                    started.add(capacity.offer_id)
                    taken.append(capacity)
            if len(taken) == before:
                break
        return taken, share

    def _commit(
        self, need: Size, names: list[str], grown: list[int], opened: list[Capacity]
    ) -> None:
        for name in names:
            self.result.free[name] -= need
            self.result.used.add(name)
        for index in grown:
            self.result.starts[index].size += need
        self.result.starts.extend(PlannedNode(capacity, need) for capacity in opened)

    def fill_offers(self) -> None:
        """Grow each planned node to fill its offer, as far as the share allows."""
        for start in self.result.starts:
            left = self._remaining[start.capacity.offer_id]
            reserved = _reserved_left(start.capacity, left)
            rest = left - left.above(self._share + reserved)
            start.size += rest
            self._share -= rest.above(reserved)
            self._remaining[start.capacity.offer_id] -= rest


def _take(
    left: dict[str, Size], capacity: Capacity, share: Size, need: Size, job: Job
) -> Size | None:
    """Deduct the size `need` from an offer's remaining capacity in `left`.

    Returns the unreserved resources used, or None if the job does not fit.
    """
    available = left[capacity.offer_id]
    cost = need.above(_reserved_left(capacity, available))
    fits = available.contains(need) and share.contains(cost)
    if not fits or not ends_within(job, capacity.max_lifetime_s):
        return None
    left[capacity.offer_id] -= need
    return cost


def _reserved_left(capacity: Capacity, left: Size) -> Size:
    return capacity.reserved.above(capacity.size - left)


def ends_within(job: Job, lifetime_s: float | None) -> bool:
    """Return whether the job's walltime fits within a node's time limit, if it has one."""
    return lifetime_s is None or (job.walltime_s is not None and job.walltime_s <= lifetime_s)
