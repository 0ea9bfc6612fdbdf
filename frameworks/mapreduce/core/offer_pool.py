"""Per-agent pooling of offers during one placement round."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from frameworks.mapreduce.core.cluster import Agent
from frameworks.mapreduce.core.effects import Decline, Launch, Room, Start
from frameworks.mapreduce.core.jobs import Phase
from frameworks.mapreduce.core.state import State
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY

_LEAST_REFUSAL_S: Final = 0.05
# Minimum number of task durations needed before using a time-limited offer.
_KNOWN_TIMES: Final = 3
_SAFE: Final = 1.5


@dataclass(slots=True)
class Place:
    """The combined offers of one agent.

    `available` is the amount left for tasks, after subtracting a new worker's resources if one is
    needed. `refuse_s` is the filter duration for the unused remainder.
    """

    agent: Agent
    offer_ids: tuple[str, ...]
    room: Resources
    max_task_s: float | None
    refuse_s: float
    starts: list[Start] = field(default_factory=list)

    def later(self, seconds: float) -> None:
        """Shorten the offer filter so that the remainder is offered again within `seconds`."""
        self.refuse_s = max(_LEAST_REFUSAL_S, min(self.refuse_s, seconds))

    def fits(self, phase: Phase) -> bool:
        if not self.room.contains(phase.rules.needs):
            return False
        if self.max_task_s is None:
            return True
        times = [took_s for _agent, took_s in phase.durations]
        return len(times) >= _KNOWN_TIMES and _SAFE * max(times) <= self.max_task_s


def places_of(state: State, rooms: Sequence[Room]) -> list[Place]:
    """Pool offers by agent, keeping each time-limited offer separate."""
    usual: dict[str, list[Room]] = {}
    short: list[Room] = []
    seen: set[str] = set()
    for room in rooms:
        if room.offer_id not in seen:
            seen.add(room.offer_id)
            if room.max_task_s is None:
                usual.setdefault(room.agent_id, []).append(room)
            else:
                short.append(room)
    return [_place(state, mine) for mine in [*usual.values(), *([room] for room in short)]]


def _place(state: State, rooms: Sequence[Room]) -> Place:
    first = rooms[0]
    offered = first.resources
    for room in rooms[1:]:
        offered += room.resources
    agent = state.cluster.seen(first.agent_id, first.hostname, first.rack, offered, state.now_s)
    ids = tuple(room.offer_id for room in rooms)
    made = Place(agent, ids, offered, first.max_task_s, state.options.refuse_s)
    if agent.worker is None or not agent.worker.sure:
        needs = state.options.worker_needs
        made.room = offered - needs if offered.contains(needs) else EMPTY
    return made


def may_have_worker(state: State, place: Place) -> bool:
    """Return whether the agent has a worker or may start one."""
    if place.agent.worker is not None:
        return True
    most = state.options.max_workers
    # Workers are long-lived, so they cannot start on a time-limited offer.
    return place.max_task_s is None and (most is None or state.cluster.worker_count() < most)


def most_left(places: Iterable[Place]) -> Resources:
    """Return the largest remaining amount of each resource across the pools."""
    most: dict[str, int] = {}
    for place in places:
        for name, milli in place.room.scalars.items():
            most[name] = max(milli, most.get(name, 0))
    return Resources(most)


def answer(state: State, place: Place) -> None:
    state.declined = True
    if not place.starts:
        for offer_id in place.offer_ids:
            state.order(Decline(offer_id, place.refuse_s))
        return
    assert place.agent.worker is not None
    worker_id = place.agent.worker.worker_id
    starts = tuple(place.starts)
    state.order(Launch(place.offer_ids, place.agent.agent_id, worker_id, starts, place.refuse_s))
