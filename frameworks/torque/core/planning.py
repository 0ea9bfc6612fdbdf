"""Planning of the nodes to start for queued jobs.

The batch server places jobs itself; the planner only predicts that placement. It takes jobs in
queue order and places each completely or not at all, first on running or starting nodes and then on
offers.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from frameworks.torque.core.records import Job, Size, size_of

# Maximum number of jobs of one array to plan per round.
MOST_OF_ARRAY = 1000


@dataclass(frozen=True, slots=True)
class Room:
    """The capacity offered on one agent. `max_lifetime_s` is None if there is no time limit."""

    offer_id: str
    agent_id: str
    hostname: str
    size: Size
    most_s: float | None = None


@dataclass(slots=True)
class Start:
    """A node to start on an offer. `size` excludes the daemon's overhead."""

    room: Room
    size: Size


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """Constraints on the nodes that one plan may start.

    Attributes:
        nodes: The maximum number of new nodes.
        size: Their maximum total size, including overhead.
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
    """

    starts: list[Start] = field(default_factory=list)
    used: set[str] = field(default_factory=set)
    unplaced: list[Job] = field(default_factory=list)


def plan(
    jobs: Iterable[Job], nodes: dict[str, Size], rooms: Sequence[Room], limits: Limits
) -> Plan:
    """Decide which nodes to start.

    Args:
        jobs: The waiting jobs in scheduling order.
        nodes: The free capacity of running and starting nodes, by name.
        capacities: The offered capacity, at most one entry per agent.
    """
    planner = _Planner(nodes, rooms, limits)
    # Capacity only shrinks during a round, so a shape that failed once can be skipped.
    hopeless: set[tuple[int, Size, float | None]] = set()
    for job in jobs:
        shape = (job.nodes, size_of(job), job.walltime_s)
        for _ in range(min(job.count, MOST_OF_ARRAY)):
            if shape in hopeless or not planner.place(job):
                hopeless.add(shape)
                planner.result.unplaced.append(job)
                break
    if limits.one_per_agent:
        planner.take_the_rest()
    return planner.result


class _Planner:
    def __init__(self, nodes: dict[str, Size], rooms: Sequence[Room], limits: Limits) -> None:
        self.result = Plan()
        self._free = dict(nodes)
        self._rooms = {room.offer_id: room for room in rooms}
        self._left = {room.offer_id: room.size for room in rooms}
        self._share = limits.size
        self._limits = limits

    def place(self, job: Job) -> bool:
        """Allocate all nodes of a job, or change nothing and return False."""
        need = size_of(job)
        names = [name for name, free in self._free.items() if free.holds(need)][: job.nodes]
        lacking = job.nodes - len(names)
        grown: list[int] = []
        share = self._share
        left = dict(self._left)
        for index, start in enumerate(self.result.starts):
            if len(grown) == lacking:
                break
            if _lasts(start.room, job) and _take(left, start.room, share, need):
                share -= need
                grown.append(index)
        opened: list[Room] = []
        for room in self._open(lacking - len(grown), need, job, left, share):
            opened.append(room)
            share -= need + self._limits.overhead
        if len(grown) + len(opened) < lacking:
            return False
        self._settle(need, names, grown, opened)
        self._share, self._left = share, left
        return True

    def _open(
        self, count: int, need: Size, job: Job, left: dict[str, Size], share: Size
    ) -> list[Room]:
        """Choose offers for up to `count` new nodes, round-robin across agents."""
        taken: list[Room] = []
        allowed = min(count, self._limits.nodes - len(self.result.starts))
        begun = {start.room.offer_id for start in self.result.starts}
        while len(taken) < allowed:
            before = len(taken)
            for room in self._rooms.values():
                if len(taken) == allowed:
                    break
                if self._limits.one_per_agent and room.offer_id in begun:
                    continue
                whole = need + self._limits.overhead
                if _lasts(room, job) and _take(left, room, share, whole):
                    share -= whole
                    begun.add(room.offer_id)
                    taken.append(room)
            if len(taken) == before:
                break
        return taken

    def _settle(self, need: Size, names: list[str], grown: list[int], opened: list[Room]) -> None:
        for name in names:
            self._free[name] -= need
            self.result.used.add(name)
        for index in grown:
            self.result.starts[index].size += need
        self.result.starts.extend(Start(room, need) for room in opened)

    def take_the_rest(self) -> None:
        """Grow each planned node to fill its offer, as far as the share allows."""
        for start in self.result.starts:
            left = self._left[start.room.offer_id]
            rest = Size(
                max(0, min(left.cpus, self._share.cpus)),
                max(0, min(left.mem_mb, self._share.mem_mb)),
            )
            start.size += rest
            self._share -= rest
            self._left[start.room.offer_id] -= rest


def _take(left: dict[str, Size], room: Room, share: Size, need: Size) -> bool:
    if not left[room.offer_id].holds(need) or not share.holds(need):
        return False
    left[room.offer_id] -= need
    return True


def _lasts(room: Room, job: Job) -> bool:
    """Return whether the job's walltime fits within the offer's time limit."""
    if room.most_s is None:
        return True
    return job.walltime_s is not None and job.walltime_s <= room.most_s
