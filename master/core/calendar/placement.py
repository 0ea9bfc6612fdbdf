"""Validate a new advance reservation and choose its agents, without changing any state."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from master.core.calendar.room import Obstacle, Room, agents_by_name, format_time, peak
from master.core.roles import plans
from master.core.state.calendar import MAX_HOSTS, Booked, Reservation, times
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import Conflict, InsufficientResources, InvalidValue
from mesos_py.model.messages import Message, joined, role_name
from mesos_py.policy import ancestors, is_under
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text
from mesos_py.v1 import types_pb2 as pb

_MAX_NAMED: Final = 3
_NOT_IN_NAMES: Final = frozenset("[]{}*?|, ")

# --- Hosts ---------------------------------------------------------------------------------------


def check_host_names(c: Cluster, hosts: Iterable[str], force: bool) -> None:
    """Raise InvalidValue for a host without an agent. `force` accepts any plausible name."""
    for host in sorted(set(hosts) - agents_by_name(c).keys()):
        if not _NOT_IN_NAMES.isdisjoint(host):
            reason = "is not a host name; list each host, without ranges or wildcards"
            raise InvalidValue("hosts", host, reason)
        if not force:
            raise InvalidValue("hosts", host, "no reachable agent has this name (can be forced)")


def check_hosts(c: Cluster, room: Room) -> list[Obstacle]:
    """Return the tasks and executors that conflict with a reservation of whole hosts.

    Raises Conflict if a host cannot be booked.
    """
    known, found = agents_by_name(c), []
    for host in sorted(room.reservation.where.hosts):
        agents = known.get(host, [])
        booked = [each for agent in agents for each in c.latest_calendar.on(agent)]
        reasons = [
            room.why_maintained(c.latest_machines.unavailability_of(pb.AgentInfo(hostname=host))),
            *map(room.why_unfit, agents),
            *map(_why_booked, room.others([*booked, *c.latest_calendar.on_host(host)])),
        ]
        if why := next(filter(None, reasons), ""):
            raise Conflict(Message(f"host {host} ", why), field="hosts", value=host)
        found += [each for agent in agents for each in room.obstacles(agent)]
    return found


def _why_booked(booked: Booked) -> str:
    other = booked.reservation
    end = f"to {format_time(other.end_s)}" if other.end_s < math.inf else "without an end"
    period = f"{format_time(other.start_s)} {end}"
    return "is already booked for " + role_name(other.role) + f" from {period}"


# --- Bundles -------------------------------------------------------------------------------------


def place(c: Cluster, room: Room, count: int, kept: Mapping[str, int]) -> Counter[str]:
    """Choose agents for up to `count` more bundles, and return the new counts by agent ID.

    `kept` has the bundles that are already placed. Agents whose tasks end before the reservation
    starts are used first. Among them, those with the most room are preferred, so that few agents
    are closed to long tasks. The remaining bundles go where they conflict with the fewest tasks.
    """
    fitting = [
        (spare, agent)
        for agent in c.agents.values()
        if not _why_not_chosen(room, agent)
        and (spare := room.bundles(agent) - kept.get(agent.agent_id, 0)) > 0
    ]
    fitting.sort(key=lambda each: (-each[0], each[1].host.hostname, each[1].agent_id))
    found: Counter[str] = Counter()
    left = count

    def take(agent: Agent, most: int) -> None:
        nonlocal left
        is_used = agent.agent_id in found or agent.agent_id in kept
        if min(most, left) > 0 and (is_used or len(found) + len(kept) < MAX_HOSTS):
            found[agent.agent_id] += min(most, left)
            left -= min(most, left)

    for _, agent in fitting:
        if not left:
            return found
        take(agent, room.bundles(agent, room.staying(agent)) - kept.get(agent.agent_id, 0))

    def tasks_in_the_way(agent: Agent) -> int:
        more = kept.get(agent.agent_id, 0) + found[agent.agent_id] + 1
        return len(room.obstacles(agent, more))

    for spare, agent in sorted(fitting, key=lambda each: tasks_in_the_way(each[1])) if left else ():
        take(agent, spare - found[agent.agent_id])
    return found


def _why_not_chosen(room: Room, agent: Agent) -> str:
    """Return why an agent cannot take a new bundle, or "" if it can."""
    return room.why_unfit(agent) or ("is not active" if agent.why_inactive else "")


def check_resource_names(c: Cluster, bundle: Resources) -> None:
    """Raise InvalidValue for a resource name that no agent has, unless the cluster is empty."""
    known = {name for agent in c.agents.values() for name in agent.total.plain.scalars}
    if known and (name := min(bundle.scalars.keys() - known, default="")):
        reason = f"no agent has a resource named {name!r}{did_you_mean(name, known)}"
        raise InvalidValue("resources", str(bundle), reason)


def no_room(c: Cluster, room: Room, fitting: int) -> InsufficientResources:
    """Build the error for an advance reservation of which only `fitting` bundles fit."""
    reservation, reasons = room.reservation, []
    for agent in c.agents.values():
        if not reservation.where.allows(agent.agent_id, agent.host):
            continue
        others = room.others(c.latest_calendar.on(agent))
        why = _why_not_chosen(room, agent) or next(map(_why_booked, others), "")
        if why or not room.bundles(agent):
            reasons.append(Message(agent.host.hostname, " ", why or "is too small"))
    text = Message(f"there is room for {fitting} of {reservation.count} x {reservation.bundle}")
    text += f" on agents with {reservation.where}" if reservation.where else ""
    text += ": " + _some(reasons, "more agents have no room either") if reasons else ""
    return InsufficientResources(text, field="count", value=reservation.count)


# --- Both kinds ----------------------------------------------------------------------------------


def check_limits(c: Cluster, room: Room) -> None:
    """Raise Conflict if the reservations of a role would exceed its limit at some time."""
    new, policies, known = room.reservation, plans.effective_policies(c), agents_by_name(c)

    def size(each: Reservation) -> Mapping[str, int]:
        if each.bundle:
            return times(each.bundle, each.count).scalars
        found: Counter[str] = Counter()
        for agent in (agent for host in each.where.hosts for agent in known.get(host, ())):
            found.update(room.capacity(agent))
        return found

    for role in ancestors(new.role):
        if role not in policies or not (limit := policies[role].limit):
            continue
        others = [
            each
            for each in c.latest_calendar
            if is_under(each.role, role) and each.overlaps(room.start_s, new.end_s)
        ]
        most = peak(((each, size(each)) for each in (new, *others)), room.start_s)
        for name in sorted(limit.keys() & size(new).keys()):
            if most[name] > limit[name]:
                text = f"{milli_text(most[name])} {name} would be booked at one time"
                text += ", and the limit of " + role_name(role) + f" is {milli_text(limit[name])}"
                raise Conflict(text, field="role", value=new.role)


def in_the_way(obstacles: Sequence[Obstacle], may_name: Callable[[Obstacle], bool]) -> Conflict:
    """Build the error for tasks that would still be running when a reservation starts."""
    named = [
        f"{each.holder.kind} {each.holder.name!r} on {each.agent.host.hostname} "
        + (
            "has no time limit"
            if each.until_s == float("inf")
            else f"may run until {format_time(each.until_s)}"
        )
        for each in obstacles
        if may_name(each)
    ]
    tasks = "1 task" if len(obstacles) == 1 else f"{len(obstacles)} tasks"
    detail = ": " + _some(named, "more") if named else ""
    text = f"{tasks} of other roles would be in the way at the start" + detail
    return Conflict(Message(text, " (can be forced, which allows preempting them)"), field="start")


def _some(texts: Sequence[str], rest: str) -> Message:
    more = [f"{len(texts) - _MAX_NAMED} {rest}"] if len(texts) > _MAX_NAMED else []
    return joined("; ", [*texts[:_MAX_NAMED], *more])
