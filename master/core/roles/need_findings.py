"""Explain why a framework's requested tasks do not fit, using the allocator's placement rules."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from master.allocator.needs import allows
from master.allocator.placement import capacity_for, exclusion, usable_by
from master.allocator.quantities import count_fitting, subtract
from master.allocator.reservations import Reservations
from master.allocator.roles import Contender
from master.allocator.scheduler.windows import amounts_of, describe, in_the_way
from master.core.roles.needs import need_of
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.allocation import AgentRow, Need, Window
from mesos_py.base.clock import Now
from mesos_py.model.messages import Message, joined, role_name
from mesos_py.model.queued_jobs import NO_AGENT
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import surplus_of
from mesos_py.resources.overlap import without
from mesos_py.resources.vector import milli_text, total
from mesos_py.resources.wording import amount_in_words, in_words, scalars_in_words

_GPU_REMEDY: Final = "ask for a GPU (--gpus), or run the master with --no-filter-gpu-resources"
# Resources by agent ID.
type _Amounts = Mapping[str, Resources]


def uncovered(c: Cluster, framework: Framework) -> list[Need]:
    """Return the framework's declared demand, minus what its tasks and executors already hold."""
    framework_id = framework.framework_id
    pools = {role: Counter(c.ledger.held(framework_id, role)) for role in framework.roles}
    for role, pool in pools.items():
        pool.subtract(c.ledger.offered_to(framework_id, role))
    found = []
    for request in sorted(framework.requests, key=lambda each: not each.mandatory):
        need = need_of(request, request.role or next(iter(framework.roles), ""))
        pool, wanted = pools.get(need.role, Counter()), need.resources
        fitting = min((pool[name] // milli for name, milli in wanted.scalars.items()), default=0)
        # The totals say nothing about particular ports or set items.
        covered = 0 if request.waiting or wanted.ranges or wanted.sets else min(need.count, fitting)
        pool.subtract({name: covered * milli for name, milli in wanted.scalars.items()})
        if covered < need.count:
            found.append(replace(need, count=need.count - covered))
    return found


def unmet(c: Cluster, framework: Framework, need: Need, now: Now) -> list[str]:
    """Explain why the tasks of `need` do not fit on the cluster, or return [] if they fit."""
    wanted = need.resources
    what = Message(f"{need.name!r} needs" if need.name else "it needs")
    if tuple(NO_AGENT.items()) == need.where.attributes:
        return [what + " an agent, and none of the agents matches; `mesos-py job status` says why"]
    agents = [
        AgentRow(
            agent.agent_id,
            agent.host,
            c.capacity(agent),
            not agent.why_inactive,
            agent.why_inactive,
            windows=c.windows.of(agent, c.calendar, now),
        )
        for agent in c.agents.values()
        if agent.connected
    ]
    if not agents:
        return [what + f" {in_words(wanted)}, and no agent is connected"]
    contender = Contender(framework.framework_id, need.role)
    contender.update(c.framework_row(framework), ())
    reservations = Reservations(c.policies)
    contender.uses_gpu_surplus &= "gpus" not in wanted.scalars
    codes = {agent.agent_id: exclusion(contender, agent, reservations) for agent in agents}
    matching = [a for a in agents if allows(need, a) and contender.allows(a.agent_id, a.host)]
    if not matching:
        rules = (f"the ID {need.agent_id}" * bool(need.agent_id), need.where, contender.constraint)
        rule = " and ".join(str(each) for each in rules if each)
        away = len(c.agents) - len(agents) + len(c.expected)
        note = f" ({away} more not connected)" if away else ""
        return [
            what + f" an agent with {rule}, and none of the {_agents(len(agents))} matches{note}"
        ]
    totals = {agent.agent_id: usable_by(contender, agent.total) for agent in matching}
    large = [agent for agent in matching if totals[agent.agent_id].contains(wanted)]
    if not large:
        reserved = any(agent.total.plain.contains(wanted) for agent in matching)
        note = "; more is reserved for other roles (reserved)" if reserved else ""
        note += _withheld(c, matching, wanted)
        return [what + f" {_too_large(wanted, list(totals.values()))}{note}"]
    allowed = [agent for agent in large if agent.active and not codes[agent.agent_id]]
    closed = _closed([a for a in large if not a.active or codes[a.agent_id]], codes, reservations)
    if not allowed or _awaits_inactive_agents(contender, need, large, codes):
        which = "the agents that could run it are closed to it"
        return [what + f" {in_words(wanted)}, and {which}: " + closed]
    note = "; closed to it: " + closed if closed else ""
    note += _withheld(c, matching, wanted)
    if (room := _room(need, allowed, totals)) < _together(need):
        return [what + f" {_gang(need)}, and the agents that it can use fit only {room}" + note]
    free = {a.agent_id: usable_by(contender, _free_for(c, framework, a.agent_id)) for a in allowed}
    why = _why_no_room(need, allowed, free, contender.uses_gpu_surplus, now)
    return [Message(what, " ", why, note)] if why else []


def _awaits_inactive_agents(
    contender: Contender, need: Need, agents: Sequence[AgentRow], codes: Mapping[str, str]
) -> bool:
    """Return whether work is too large for the GPU surplus, but fits once agents return."""
    if not contender.uses_gpu_surplus:
        return False
    usable = [each for each in agents if not codes[each.agent_id]]
    active = [each for each in usable if each.active]
    totals = {each.agent_id: usable_by(contender, each.total) for each in active}
    idle = {each.agent_id: capacity_for(contender, each) for each in usable}
    fitting = min(_room(need, active, totals), _room(need, usable, idle))
    return _room(need, active, idle) < _together(need) <= fitting


def _withheld(c: Cluster, agents: Sequence[AgentRow], wanted: Resources) -> str:
    devices = (each for agent in agents for each in c.agents[agent.agent_id].devices)
    count = sum(each.withheld and each.resource in wanted.scalars for each in devices)
    return f"; {count} more withheld (see `mesos-py agents`)" if count else ""


def _why_no_room(
    need: Need, agents: Sequence[AgentRow], free: _Amounts, on_surplus: bool, now: Now
) -> str:
    """Explain why tasks cannot start now on agents that are large enough, or return ""."""
    count = _together(need)
    wanted = _gang(need) if count > 1 else in_words(need.resources)
    if on_surplus:
        idle = {agent.agent_id: surplus_of(agent.total, agent.total.plain) for agent in agents}
        if _room(need, agents, idle) < count:
            kept = "free GPUs keep half of their agents' CPUs and memory (gpu-only)"
            return f"{wanted}, but {kept}; {_GPU_REMEDY}"
    if (room := _room(need, agents, free)) < count:
        if count > 1:
            return f"{wanted}, and there is room for {room} now"
        return _not_free(need.resources, list(free.values()))
    if on_surplus:
        free = {agent.agent_id: surplus_of(agent.total, free[agent.agent_id]) for agent in agents}
        if _room(need, agents, free) < count:
            kept = "what is free is kept for the free GPUs of its agents (gpu-only)"
            return f"{wanted}, and {kept}; {_GPU_REMEDY}"
    ends_s = math.inf if need.max_task_s is None else now.monotonic_s + need.max_task_s
    reached = {
        a.agent_id: in_the_way(a, need.role, ends_s, now.monotonic_s, is_guest=need.preemptible)
        for a in agents
    }
    left = {a.agent_id: _beside(a, reached[a.agent_id], free[a.agent_id]) for a in agents}
    if _room(need, agents, left) >= count:
        return ""
    windows = [each for name in free if left[name] != free[name] for each in reached[name]]
    return Message(wanted, ", and there is room, but ", describe(windows, now.monotonic_s))


def _together(need: Need) -> int:
    return need.count if need.gang else 1


def _gang(need: Need) -> str:
    text = f"room for a gang of {_together(need)} x ({in_words(need.resources)})"
    text += f", at most {need.per_agent} per agent" if need.per_agent else ""
    is_bound = need.same and not need.same_is_preferred
    return text + (f", on agents with one value of attribute {need.same!r}" if is_bound else "")


def _beside(agent: AgentRow, windows: Sequence[Window], free: Resources) -> Resources:
    """Return an upper bound on the free resources left by advance reservations and maintenance.

    The allocator may leave less, because it also counts the tasks that will still be running.
    """
    for window in windows:
        most = subtract(agent.total.plain.scalars, amounts_of(window, agent))
        free = without(free, Resources(subtract(free.scalars, most)))
    return free


def _free_for(c: Cluster, framework: Framework, agent_id: str) -> Resources:
    if framework.framework_id in c.transactions.watchers:
        return c.ledger.unallocated(agent_id)
    own = (
        each for each in c.ledger.offers(agent_id) if each.framework_id == framework.framework_id
    )
    return c.ledger.free(agent_id) + total(each.resources for each in own)


def _room(need: Need, agents: Iterable[AgentRow], amounts: _Amounts) -> int:
    """Count the tasks of `need` that fit into `amounts` at the same time.

    If the tasks must share an attribute value, such as a rack, the count is for the best value.
    """
    if not need.resources:
        return need.count
    by_value: Counter[str] = Counter()
    for agent in agents:
        value = agent.host.value_of(need.same) if need.same and not need.same_is_preferred else ""
        if value is not None:
            count = count_fitting(amounts[agent.agent_id], need.resources)
            by_value[value] += min(count, need.per_agent or count)
    return max(by_value.values(), default=0)


def _closed(agents: Sequence[AgentRow], codes: dict[str, str], reservations: Reservations) -> str:
    """Summarize why a framework may not use some agents."""
    reasons: Counter[str] = Counter()
    for agent in agents:
        if codes[agent.agent_id] == "reserved":
            owner = role_name(min(reservations.owners(agent)))
            reasons["dedicated to " + owner + " (reserved)"] += 1
        elif codes[agent.agent_id] == "gpu-only":
            closed = "with GPUs, which only GPU-capable frameworks may use"
            reasons[f"{closed} unless the master has --no-filter-gpu-resources (gpu-only)"] += 1
        else:
            reasons[f"because {agent.why_inactive} (inactive)"] += 1
    return joined(", ", (f"{_agents(count)} " + why for why, count in reasons.most_common(3)))


def _agents(count: int) -> str:
    return "1 agent" if count == 1 else f"{count} agents"


def _too_large(wanted: Resources, totals: list[Resources]) -> str:
    """Describe resources that exceed every agent, as in `100 CPUs, largest agent has 2`."""
    parts: list[str] = []
    for name, milli in wanted.scalars.items():
        largest = max(amount.scalars.get(name, 0) for amount in totals)
        if largest < milli:
            parts.append(f"{amount_in_words(name, milli)}, largest agent has {milli_text(largest)}")
    for name in [*wanted.ranges, *wanted.sets]:
        part = Resources(
            ranges={name: wanted.ranges[name]} if name in wanted.ranges else {},
            sets={name: wanted.sets[name]} if name in wanted.sets else {},
        )
        if not any(amount.contains(part) for amount in totals):
            parts.append(f"{part}, no agent has it")
    if parts:
        return "; ".join(parts)
    return f"{in_words(wanted)}: no single agent has all of these"


def _not_free(wanted: Resources, free: list[Resources]) -> str:
    """Describe resources in use, as in `4 CPUs, and each agent has at most 1 CPU free`."""
    most = {name: max(each.scalars.get(name, 0) for each in free) for name in wanted.scalars}
    short = {name: milli for name, milli in wanted.scalars.items() if most[name] < milli}
    if not short:
        return f"{in_words(wanted)}: not free together on one agent now"
    left = scalars_in_words({name: most[name] for name in short})
    room = f"each agent has at most {left}" if any(most[name] for name in short) else "none is"
    return f"{scalars_in_words(short)}, and {room} free"
