"""Report the status of advance reservations, including missing resources and conflicting tasks."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from master.allocator.plan import schedule
from master.allocator.plan.groups import HostOwners
from master.allocator.plan.model import Plan
from master.core.calendar.reservations import relocated, usable_bundles
from master.core.calendar.room import Obstacle, Room, agents_by_name
from master.core.state.calendar import Reservation
from master.core.state.cluster import Cluster
from master.core.state.records import Agent
from mesos_py.base.clock import Now
from mesos_py.model.messages import Message
from mesos_py.v1 import calendar_pb2 as cal

MAX_LISTED: Final = 20
_MAX_TIME_S: Final = 9e9


class _Part(NamedTuple):
    """One host of a reservation, with its usable and missing bundles. A whole host counts as 1."""

    hostname: str
    agents: Sequence[Agent]
    usable: int
    missing: int
    why: str


def status(
    c: Cluster,
    reservation: Reservation,
    agents: Mapping[str, Sequence[Agent]],
    now: Now,
    may_name: Callable[[Obstacle], bool] = lambda _: True,
    render: Callable[[str], str] = str,
) -> cal.Status:
    """Describe one reservation. `agents` is the result of `room.agents_by_name`.

    `render` hides the names in a problem that the reader may not view.
    """
    found = cal.Status(reservation=reservation.message, active=reservation.start_s <= now.wall_s)
    room, obstacles = Room(c, c.calendar, reservation, now), list[Obstacle]()
    for part in _parts(c, room, agents):
        found.missing += part.missing
        if part.missing and len(found.problems) < MAX_LISTED:
            found.problems.append(render(Message(part.hostname, " ", part.why)))
        for agent in part.agents if part.usable else ():
            obstacles += room.obstacles(agent, part.usable)
    found.obstacle_count = len(obstacles)
    for each in [each for each in obstacles if may_name(each)][:MAX_LISTED]:
        item = found.obstacles.add(
            framework_id=each.holder.framework_id,
            id=each.holder.name,
            executor=each.task is None,
            hostname=each.agent.host.hostname,
        )
        if each.until_s < math.inf:
            item.until.nanoseconds = int(min(each.until_s, _MAX_TIME_S) * 1e9)
    return found


def count_short(c: Cluster, now: Now) -> int:
    """Count the advance reservations that are missing some of their hosts or resources."""
    agents = agents_by_name(c) if c.calendar else {}
    rooms = (Room(c, c.calendar, each, now) for each in c.calendar if each.end_s > now.wall_s)
    return sum(any(part.missing for part in _parts(c, room, agents)) for room in rooms)


def made_short(c: Cluster, plan: Plan, now: Now) -> Iterator[str]:
    """Describe each advance reservation that would lose resources if `plan` were applied.

    Host ownership is evaluated at the reservation's start, or now if it has started. Resources that
    the reservation can get on other agents do not count as lost.
    """
    calendar = c.latest_calendar
    agents = agents_by_name(c) if calendar else {}
    for each in (each for each in c.latest_calendar if each.end_s > now.wall_s):
        interval = schedule.period_at(plan, max(each.start_s, now.wall_s)).name
        room = Room(c, calendar, each, now, (plan, HostOwners(plan, interval)))
        before = list(_parts(c, Room(c, calendar, each, now), agents))
        after = list(_parts(c, room, agents))
        lost = [new for old, new in zip(before, after, strict=True) if new.missing > old.missing]
        missing = sum(part.missing for part in after)
        if lost and each.bundle:
            moved, missing = relocated(c, room)
            # Record the move, so that later reservations cannot count on the same capacity.
            calendar = calendar.changed(each.name, moved)
        if lost and missing:
            more = f", and {len(lost) - 1} more hosts are lost too" if lost[1:] else ""
            yield (
                f"advance reservation {each.name!r} would be short by {missing} of {each.count}: "
                f"{lost[0].hostname} {lost[0].why!s}{more}"
            )


def _parts(c: Cluster, room: Room, agents: Mapping[str, Sequence[Agent]]) -> Iterator[_Part]:
    reservation = room.reservation
    for host in () if reservation.bundle else sorted(reservation.where.hosts):
        here = agents.get(host, ())
        reasons = (_why_unusable(room, agent) for agent in here)
        why = next(filter(None, reasons), "" if here else "has no reachable agent")
        yield _Part(host, here, int(not why), int(bool(why)), why)
    for each in reservation.message.placements:
        agent = c.agents.get(each.agent_id)
        if agent is None:
            is_expected = each.agent_id in c.expected
            why = "has not re-registered yet" if is_expected else "has left the cluster"
            yield _Part(each.hostname, (), 0, each.count, why)
            continue
        why = _why_unusable(room, agent)
        usable = 0 if why else usable_bundles(c, room, each.agent_id)
        why = why or "has too few resources"
        yield _Part(each.hostname, (agent,), usable, each.count - usable, why)


def _why_unusable(room: Room, agent: Agent) -> str:
    return room.why_unfit(agent) or agent.why_inactive.removeprefix("the agent ")
