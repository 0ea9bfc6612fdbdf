"""Check a plan against the agents, frameworks and role policies of a cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from operator import add

from master.allocator.plan.groups import (
    DEFAULT_SLOT,
    HostOwners,
    Meter,
    Vector,
    matching_groups,
    units_of,
)
from master.allocator.plan.model import REST, UNPLANNED, Group, Plan
from master.core.roles import plans
from master.core.state.cluster import Cluster
from master.plans.checks import Capacity
from master.plans.host_checks import changes, check_agents, named
from master.plans.parser import Place, consumer_place
from master.plans.problems import Problem
from mesos_py.allocation import AgentRow
from mesos_py.constraints import host_of
from mesos_py.resources import Resources


def known_agents(c: Cluster) -> list[AgentRow]:
    """List the agents that count towards capacity, including those not back after a failover."""
    rows = [AgentRow(a.agent_id, a.host, a.total) for a in c.agents.values() if not a.unreachable]
    for each in c.expected.values():
        total = Resources.from_proto("agent_info.resources", each.info.resources)
        rows.append(AgentRow(each.agent_id, host_of(each.info), total))
    return rows


def survey(plan: Plan, agents: Collection[AgentRow]) -> tuple[dict[str, Capacity], list[Problem]]:
    """Return the capacity of each group, and the problems with the groups and owned hosts."""
    zero = (0,) * len(plan.dimensions)
    capacities = {group.name: Capacity(zero, 0) for group in plan.groups}
    meters = {group.name: Meter(plan, group) for group in plan.groups}
    largest: dict[str, AgentRow] = {}
    overlaps: dict[tuple[str, str], list[str]] = {}
    members: dict[str, list[tuple[AgentRow, Vector]]] = {}
    for agent in agents:
        group, *others = matching_groups(plan, agent)
        for other in others[:-1]:
            overlaps.setdefault((group.name, other.name), []).append(agent.host.hostname)
        units, hosts, _ = capacities[group.name]
        size = units_of(plan, meters[group.name].measure(agent))
        capacities[group.name] = Capacity(
            tuple(map(add, units, size, strict=False)), hosts + any(size)
        )
        members.setdefault(group.name, []).append((agent, size))
        if _cpus(agent) >= _cpus(largest.get(group.name, agent)):
            largest[group.name] = agent
    for name, sized in members.items() if plan.host_owners else ():
        capacities[name] = capacities[name]._replace(owned_hosts=_owned_hosts(plan, sized))
    problems = list(check_agents(plan, agents))
    for (first, second), names in overlaps.items():
        reason = f'also matches {named(names)}, which group "{first}" takes because it comes first'
        problems.append(_place(second).problem("W01", "", None, reason))
    for group in plan.groups:
        problems += _check_group(plan, group, capacities[group.name], largest.get(group.name))
    return capacities, problems


def _owned_hosts(
    plan: Plan, agents: Collection[tuple[AgentRow, Vector]]
) -> dict[str, dict[str, Vector]]:
    """Sum the capacity of the owned hosts among `agents`, by interval and owning consumer."""
    found: dict[str, dict[str, Vector]] = {}
    for interval in changes(plan):
        owners, sums = HostOwners(plan, interval), found.setdefault(interval, {})
        for agent, size in agents:
            if owner := owners.of(agent):
                sums[owner] = (
                    tuple(map(add, sums[owner], size, strict=False)) if owner in sums else size
                )
    return {each.name: found[""] for each in plan.intervals} | found


def _check_group(
    plan: Plan, group: Group, capacity: Capacity, largest: AgentRow | None
) -> Iterator[Problem]:
    place = _place(group.name)
    if largest is None:
        if group.name != REST:
            yield place.problem("W02", "", None, "matches no agent now")
    elif not capacity.hosts and plan.rules.units == "slots":
        key = "slots" if group.slots else "slot"
        value = (
            group.slots.text if group.slots else str(Resources(dict(group.slot or DEFAULT_SLOT)))
        )
        agent = f"{largest.host.hostname}, {Resources(largest.total.plain.scalars)}"
        reason = f"no agent has room for a slot (the largest is {agent})"
        yield place.problem("W02" if group.name == REST else "E05", key, value, reason)


def check_roles(c: Cluster, plan: Plan, dropped: Collection[str]) -> Iterator[Problem]:
    """Find the roles whose tasks or policies conflict with a new plan."""
    live = c.plans.plan
    roles = sorted({role for framework in c.frameworks.values() for role in framework.roles})
    for role in roles:
        held = Resources(dict(c.ledger.held_by_role(role)))
        if plan.leaf_of(role) != UNPLANNED or role in dropped or not held:
            continue
        if live is not None and live.leaf_of(role) != UNPLANNED:
            reason = (
                f"holds {held} but is not in the new plan; add it, name it in moved_from, "
                "or use --drop-role"
            )
            yield Problem("E16", "role", role, reason, role)
        elif live is None:
            reason = f"holds {held} but is not in the plan, so it gets only what consumers leave"
            yield Problem("W07", "role", role, reason)
    for role, field in plans.conflicts(c.latest_policies, plan):
        reason = f"has a {field}; remove it with `mesos-py roles set {role} --no-{field}`"
        yield Problem("E17", "role", role, reason, role if role in plan.consumers else "")
    for role, policy in sorted(c.latest_policies.items()):
        if role in plan.consumers and policy.weight != 1:
            reason = f"replaces the role's weight of {policy.weight:g}"
            yield consumer_place(role).problem("W08", "share_ratio", None, reason)


def _place(group: str) -> Place:
    return Place(f'group "{group}"', group=group)


def _cpus(agent: AgentRow) -> int:
    return agent.total.plain.scalars.get("cpus", 0)
