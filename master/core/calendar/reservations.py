"""Create, delete, move and expire advance reservations.

A change takes effect once it is durable in the registry. The allocator is then told the reserved
periods of each agent, and enforces them. `Cluster.latest_calendar` includes pending changes, and is
the basis for further changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Final

from master.allocator.engine import Engine
from master.core.calendar import placement
from master.core.calendar.room import Obstacle, Room, agents_by_name, format_time
from master.core.offers import offer_lifecycle
from master.core.state import calendar
from master.core.state.calendar import MAX_RESERVATIONS, Reservation
from master.core.state.cluster import Cluster
from master.core.state.registry import CALENDAR
from mesos_py.base.clock import Now
from mesos_py.errors import Conflict, InvalidValue, NotFound, TooLarge
from mesos_py.v1 import calendar_pb2 as cal

# The longest interval between checks for expired or displaced reservations. Most agent changes also
# trigger a check.
REVIEW_S: Final = 60.0

# --- Operator requests ---------------------------------------------------------------------------


def create(
    c: Cluster,
    call: cal.Create,
    on_durable: Callable[[Now], None],
    now: Now,
    may_name: Callable[[Obstacle], bool] = lambda _: True,
) -> Reservation:
    """Create an advance reservation, and call `on_durable` once it is in effect.

    `may_name` tests whether an error message may reveal a conflicting task. Raises MesosPyError,
    without changing state, if the reservation is invalid or does not fit.
    """
    new = calendar.parse(call.reservation)
    _check_new(c, new, call.force, now)
    room = Room(c, c.latest_calendar, new, now)
    placement.check_host_names(c, new.where.hosts, call.force)
    if new.bundle:
        placement.check_resource_names(c, new.bundle)
        placed = placement.place(c, room, new.count, {})
        if placed.total() < new.count:
            raise placement.no_room(c, room, placed.total())
        obstacles = [o for each, n in placed.items() for o in room.obstacles(c.agents[each], n)]
        new = _placed_on(c, new, placed)
    else:
        obstacles = placement.check_hosts(c, room)
    placement.check_limits(c, room)
    if obstacles and not call.force:
        raise placement.in_the_way(obstacles, may_name)
    _write(c, new.name, new, on_durable, now)
    return new


def _check_new(c: Cluster, new: Reservation, force: bool, now: Now) -> None:
    if new.message.placements:
        given = new.message.placements[0].agent_id
        raise InvalidValue("placements", given, "are chosen by the master")
    if new.end_s <= now.wall_s:
        raise InvalidValue("end", format_time(new.end_s), "is in the past")
    if new.name in c.latest_calendar.by_name:
        text = f"advance reservation {new.name!r} already exists"
        raise Conflict(text, field="name", value=new.name)
    if len(c.latest_calendar.by_name) >= MAX_RESERVATIONS:
        raise Conflict(f"there are already {MAX_RESERVATIONS} advance reservations, the maximum")
    if not isinstance(c.allocator, Engine) and not force:
        reason = "is a plug-in, which may ignore advance reservations (can be forced)"
        raise InvalidValue("--allocator", type(c.allocator).__name__, reason)
    if c.recovery.held:
        raise Conflict("agents are still re-registering after a change of leader; try again")


def delete(c: Cluster, name: str, on_durable: Callable[[Now], None], now: Now) -> None:
    """Delete a reservation. Its tasks keep running. Raises NotFound."""
    if name not in c.latest_calendar.by_name:
        raise NotFound("advance reservation", name)
    _write(c, name, None, on_durable, now)


# --- Reviews -------------------------------------------------------------------------------------


def review(c: Cluster, _: str, now: Now) -> None:
    """Remove the reservations that have ended, and move bundles off agents that are unusable."""
    c.windows.awaits_agents = False
    for each in c.latest_calendar:
        if each.end_s <= now.wall_s:
            _write(c, each.name, None, _noop, now)
        elif each.bundle:
            _repair(c, each, now)
    if ends := [each.end_s - now.wall_s for each in c.latest_calendar]:
        # Add 1 ms, so that rounding cannot make the timer fire just before a reservation ends.
        c.review_calendar(now, min(REVIEW_S, min(ends) + 0.001))


def usable_bundles(c: Cluster, room: Room, agent_id: str) -> int:
    """Count the bundles of a reservation that can stay on their agent."""
    count, agent = room.reservation.placed.get(agent_id, 0), c.agents.get(agent_id)
    if agent_id in c.expected or agent_id in c.admissions:
        return count
    return 0 if agent is None or room.why_unfit(agent) else min(count, room.bundles(agent))


def relocated(c: Cluster, room: Room) -> tuple[Reservation, int]:
    """Compute a reservation with its bundles moved off unusable agents, without storing it.

    Returns the reservation, and the number of bundles that fit nowhere. If no bundle moves, the
    returned reservation is `room.reservation` itself.
    """
    old = room.reservation
    kept = +Counter({agent_id: usable_bundles(c, room, agent_id) for agent_id in old.placed})
    if (missing := old.count - kept.total()) <= 0:
        return old, 0
    # Move nothing right after a failover, because the best agents may not have re-registered yet.
    found = Counter() if c.recovery.held else placement.place(c, room, missing, kept)
    if not found:
        return old, missing
    placed = kept + found
    left = unplaced = missing - found.total()
    # Leave bundles that fit nowhere else on their old agent, which may become usable again.
    for agent_id, count in old.placed.items():
        stranded = min(left, count - kept[agent_id])
        placed[agent_id] += stranded
        left -= stranded
    return _placed_on(c, old, +placed), unplaced


def _repair(c: Cluster, old: Reservation, now: Now) -> None:
    new, unplaced = relocated(c, Room(c, c.latest_calendar, old, now))
    c.windows.awaits_agents |= unplaced > 0
    if new is old:
        return
    try:
        _write(c, old.name, new, _noop, now)
    except TooLarge as error:
        c.drop("reservation-not-moved", reservation=old.name, why=error.message)
    else:
        c.counters["advance_reservations_moved"] += 1


def _placed_on(c: Cluster, reservation: Reservation, placed: Mapping[str, int]) -> Reservation:
    message = cal.Reservation()
    message.CopyFrom(reservation.message)
    names = {each.agent_id: each.hostname for each in message.placements}
    names.update({each: c.agents[each].host.hostname for each in placed if each in c.agents})
    del message.placements[:]
    for agent_id in sorted(placed, key=lambda each: (names[each], each)):
        message.placements.add(agent_id=agent_id, hostname=names[agent_id], count=placed[agent_id])
    return calendar.parse(message)


def _noop(now: Now) -> None:
    """Do nothing; the callback for changes that nobody waits for."""


# --- Effects -------------------------------------------------------------------------------------


def _write(
    c: Cluster, name: str, new: Reservation | None, on_durable: Callable[[Now], None], now: Now
) -> None:
    def stored(now: Now) -> None:
        _apply(c, name, new, now)
        on_durable(now)

    before, c.latest_calendar = c.latest_calendar, c.latest_calendar.changed(name, new)
    try:
        c.registry.write({CALENDAR + name: None if new is None else new.message}, stored, now)
    except TooLarge:
        c.latest_calendar = before
        raise


def _apply(c: Cluster, name: str, new: Reservation | None, now: Now) -> None:
    before, after = _footprint(c, c.calendar.by_name.get(name)), _footprint(c, new)
    c.calendar = c.calendar.changed(name, new)
    for agent_id in sorted(before.keys() | after.keys()):
        grows = after[agent_id] - before[agent_id]
        if not grows or not c.ledger.has(agent_id):
            continue
        agent = c.agents[agent_id]
        if grows > 0:
            why = "an advance reservation has booked the agent"
            offer_lifecycle.drop_all(c, agent.offers, why, now, notify=True)
        # Clear the offer filters. A framework that declined this agent may want it now that its
        # reservations have changed.
        c.publish_agent(agent, now, attributes_changed=True)
    c.review_calendar(now)


def _footprint(c: Cluster, reservation: Reservation | None) -> Counter[str]:
    """Return a reservation's number of bundles by agent ID. A whole agent counts as 1."""
    if reservation is None or reservation.bundle:
        return Counter(reservation.placed if reservation is not None else ())
    known = agents_by_name(c)
    hosts = reservation.where.hosts
    return Counter({agent.agent_id: 1 for host in hosts for agent in known.get(host, ())})
