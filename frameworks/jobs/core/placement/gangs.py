"""Place all members of a gang, or none."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

from frameworks.jobs.core.placement.placer import Claim, Placer
from frameworks.jobs.core.spec import JobSpec
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Version
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.cell.view import CellAgent
from mesos_py.constraints import host_of
from mesos_py.scheduler.placement import most_in_one_group, tightest_groups


class Plan(NamedTuple):
    """A gang's placement: the agent and resources of each member, in rank order.

    If the gang does not fit, `members` is empty and `obstacle` gives the reason.
    """

    members: list[tuple[CellAgent, Claim]]
    obstacle: str = ""
    lacks_cpus: bool = False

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

    `booked`, if given, maps the allowed agents to their maximum number of members. If the gang sets
    `same` or `prefer_same`, agents are grouped by that attribute, and the groups are tried from the
    tightest fit.
    """
    gang, size = version.spec.task.gang, version.spec.instances
    assert gang is not None
    seed, anywhere = f"{job.id} {s.now.wall_s}", Placer(s, job, version, room.copy(), ended)
    anywhere.confine(booked)
    if not gang.attribute:
        return _fill(anywhere, version.spec, seed)
    rows = [
        (agent, host_of(agent.info).value_of(gang.attribute), anywhere.slots(agent))
        for agent in anywhere.open_agents()
    ]
    groups = tightest_groups(rows, size)
    groups.sort(
        key=lambda group: sum(anywhere.slots(a) for a in group if anywhere.is_safe(a)) < size
    )
    for group in groups:
        # There can be as many groups as agents, so scanning the whole cluster in this loop would
        # take quadratic time.
        placer = Placer(s, job, version, room.copy(group), ended)
        placer.confine({agent.id: anywhere.slots(agent) for agent in group})
        if len(members := _take_members(placer, version.spec, seed)) == size:
            return Plan(members)
    if gang.prefer_same:
        return _fill(anywhere, version.spec, seed)
    if room.view.agents and all(host_of(a.info).value_of(gang.same) is None for a in room.view):
        return Plan([], f"no agent has the attribute {gang.same!r}, which gang.same needs")
    if not (unrestricted := _fill(anywhere, version.spec, seed)).members:
        return unrestricted
    most = min(size - 1, most_in_one_group(rows))
    return Plan([], f"at most {most} of the gang's {size} instances fit with one {gang.same!r}")


def _fill(placer: Placer, spec: JobSpec, seed: str) -> Plan:
    """Place all members, or explain why the next one does not fit."""
    members = _take_members(placer, spec, seed)
    if len(members) == spec.instances:
        return Plan(members)
    fitting = f"{len(members)} of the gang's {spec.instances} instances fit"
    slot = Slot(len(members))
    return Plan([], f"{fitting}; {placer.explain(slot)}", placer.lacks_cpus(slot))


def _take_members(placer: Placer, spec: JobSpec, seed: str) -> list[tuple[CellAgent, Claim]]:
    """Place members until one does not fit, and return them in rank order."""
    fills = not (spec.task.volume or spec.spread)
    members: list[tuple[CellAgent, Claim]] = []
    for slot in map(Slot, range(spec.instances)):
        same = placer.choose(Slot(slot.instance, members[-1][0].id)) if fills and members else None
        if (agent := same or placer.choose(slot)) is None:
            break
        members.append((agent, placer.take(agent, slot, seed)))
    if not spec.task.volume:
        # Give each agent consecutive ranks. The leader stays first.
        order = {agent_id: position for position, agent_id in enumerate(Plan(members).counts)}
        members.sort(key=lambda each: order[each[0].id])
    return members
