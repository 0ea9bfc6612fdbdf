"""Place all members of a gang, or none."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

from frameworks.jobs.core.placement.placer import Claim, Placer
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Version
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.view import CellAgent


class Plan(NamedTuple):
    """The members' agents and claims in rank order, or else why the gang does not fit."""

    members: list[tuple[CellAgent, Claim]]
    obstacle: str = ""

    @property
    def counts(self) -> Counter[str]:
        """The number of members by agent ID."""
        return Counter(agent.id for agent, _ in self.members)


def plan(
    s: State,
    job: Job,
    version: Version,
    room: Room,
    ended: Collection[Attempt] = (),
    booked: Mapping[str, int] | None = None,
) -> Plan:
    """Place a gang without changing `room`, as if the attempts in `ended` did not exist.

    With `booked`, use only those agents, each for at most its number of members.
    """
    spec, gang = version.spec, version.spec.task.gang
    assert gang is not None
    placer = Placer(s, job, version, room.copy(), ended)
    placer.confine(booked)
    fills = gang.per_agent and not spec.task.volume and "spread" not in version.document
    members: list[tuple[CellAgent, Claim]] = []
    for slot in map(Slot, range(spec.instances)):
        same = placer.choose(Slot(slot.instance, members[-1][0].id)) if fills and members else None
        if (agent := same or placer.choose(slot)) is None:
            fitting = f"{len(members)} of the gang's {spec.instances} instances fit"
            return Plan([], f"{fitting}; {placer.explain(slot)}")
        members.append((agent, placer.take(agent, slot, f"{job.id} {s.now.wall_s}")))
    if not spec.task.volume:
        # Give each agent consecutive ranks. The leader stays first.
        order = {agent_id: position for position, agent_id in enumerate(Plan(members).counts)}
        members.sort(key=lambda each: order[each[0].id])
    return Plan(members)
