"""Place all members of a gang, or none."""

from __future__ import annotations

from collections import Counter, deque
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
    gang, size = version.spec.task.start_gang, version.spec.instances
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


def could_fit(s: State, job: Job, version: Version) -> bool:
    """Return whether a gang would fit on the reachable agents if they were idle."""
    if (room := s.watch(version, job, always=True)) is None:
        return False
    own = set(job.attempts.values())
    return any(plan(s, job, version, each, own).members for each in (room.idle(), room))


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
    is_packed = not (spec.task.volumes or spec.spread)
    order = deque(placer.gang_order() if is_packed else ())
    if spec.task.gang and spec.task.ports:
        # Start with an agent on which the leader's extra port does not displace a member.
        spare = next((each for each in order if placer.has_spare_port(each, spec.instances)), None)
        if spare is not None:
            order.remove(spare)
            order.appendleft(spare)
    members: list[tuple[CellAgent, Claim]] = []
    for slot in map(Slot, range(spec.instances)):
        while order and not placer.can_take(order[0], Slot(1)):
            order.popleft()
        # Only the leader can pass over an agent here, because it also needs a port.
        fitting = (each for each in order if placer.can_take(each, slot))
        if (agent := next(fitting, None) if is_packed else placer.choose(slot)) is None:
            break
        members.append((agent, placer.take(agent, slot, seed)))
    if not spec.task.volumes:
        # Give each agent consecutive ranks. The leader stays first.
        ranks = {agent_id: position for position, agent_id in enumerate(Plan(members).counts)}
        members.sort(key=lambda each: ranks[each[0].id])
    return members
