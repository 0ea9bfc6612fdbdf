"""Book the earliest start of a unit that does not fit, so that smaller work cannot starve it.

This is the reservation step of EASY backfilling (Lifka, JSSPP 1995). No task is killed for it.

Time limits give a certain start. If they do not suffice, the booking also counts on tasks without a
limit, and expects each to run as long again as it has. It never counts on a service.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from master.allocator.placement import can_host
from master.allocator.quantities import Quantities, add, least, scaled, subtract, times_in
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Tenant
from mesos_py.resources.vector import WHOLE_ONLY


class Future(NamedTuple):
    """The parts of a future booking.

    Attributes:
        is_large: Whether smaller work could overtake the unit, which then keeps the booking.
        is_for_rule: Whether the resources are free, and only a limit or guarantee denies them.
    """

    bookings: list[Booking]
    is_large: bool
    is_for_rule: bool


class _Release(NamedTuple):
    is_guess: bool
    end_s: float
    number: int
    task: Tenant
    site: Site


def find_start(
    model: Model, wait: Wait, agent_ids: Sequence[str], horizon_s: float
) -> Future | None:
    """Find the earliest start, or None. Tasks without a limit count while younger than `horizon_s`."""
    sites = [
        site
        for site in map(model.site, agent_ids)
        if can_host(wait.contender, wait.need, site.agent, model.rules.reservations)
    ]
    rooms = {site: dict(model.room(wait, site, coming=True)) for site in sites}

    def fitting(site: Site, room: Quantities) -> int:
        return int(max(0, min(times_in(room, wait.size), model.seats(wait, site))))

    now = {site: fitting(site, room) for site, room in rooms.items()}
    later, total = dict(now), sum(now.values())
    is_for_rule = total >= wait.together
    freed: dict[Site, dict[str, int]] = {site: {} for site in sites}
    releases, mark = sorted(_releases(model, sites, horizon_s)), model.mark()
    start_s, counts, next_try = model.now_s, None, 0
    for number, (is_guess, end_s, _, task, site) in enumerate(releases):
        model.release(task, site)
        add(freed[site], task.reusable.scalars)
        add(rooms[site], task.reusable.scalars)
        total += (count := fitting(site, rooms[site])) - later[site]
        later[site], start_s = count, max(start_s, end_s)
        is_last = number + 1 == len(releases)
        # Tasks that end together are counted together, since their surplus is left for others.
        is_tied = not (is_guess or is_last) and releases[number + 1][:2] == (False, end_s)
        if total < wait.together or is_tied or (number < next_try and not is_last):
            continue
        # With a certain start, free resources are booked last, so that others can use them.
        keeps_free = is_guess or is_for_rule
        preferred = now if keeps_free else {s: min(later[s], fitting(s, freed[s])) for s in sites}
        counts = _assign(wait.together, preferred, later)
        if _is_allowed(model, wait, counts):
            break
        counts, next_try = None, number + 1 + number // 10
    model.undo(mark)
    if counts is None:
        return None
    bookings = []
    for site, count in counts.items():
        booked = scaled(wait.size, count)
        booking = Booking(wait, site.agent.agent_id, State.FUTURE, count, start_s=start_s)
        booking.is_certain, booking.is_firm = not is_guess, True
        if is_for_rule:
            booking.charged = booked
        else:
            booking.kept = least(booked if is_guess else subtract(booked, freed[site]), site.spare)
            booking.charged = dict(booking.kept)
            booking.slack = {n: m - booked.get(n, 0) for n, m in rooms[site].items()}
        bookings.append(booking)
    # A single task that any one ending task makes room for cannot be overtaken.
    is_large = wait.together > 1 or any(
        _is_larger(wait, each.task) for each in releases if each.site in counts or is_for_rule
    )
    return Future(bookings, is_large or _keeps_processors(bookings), is_for_rule)


def _releases(model: Model, sites: Sequence[Site], horizon_s: float) -> Iterator[_Release]:
    now_s, number = model.now_s, 0
    for site in sites:
        agent_id, stopped = site.agent.agent_id, site.stopped
        for task in model.units.tasks_on(agent_id):
            if task.short or task.unit.service or (stopped and task in stopped):
                continue
            number, age_s = number + 1, now_s - task.since_s
            if task.until_s < math.inf:
                yield _Release(False, task.until_s, number, task, site)
            elif age_s <= horizon_s and age_s < math.inf:
                yield _Release(True, now_s + age_s, number, task, site)
        for unit in model.units.killed_on(agent_id):
            if unit not in model.stopped:
                yield _Release(False, now_s, number := number + 1, unit.first, site)


def _assign(count: int, preferred: Mapping[Site, int], most: Mapping[Site, int]) -> dict[Site, int]:
    """Spread tasks over agents: first up to the preferred counts, then up to the largest."""
    counts: dict[Site, int] = {}
    for limits in (preferred, most):
        for site, limit in limits.items():
            if (more := min(count, limit - counts.get(site, 0))) > 0:
                counts[site] = counts.get(site, 0) + more
                count -= more
    return counts


def _is_allowed(model: Model, wait: Wait, counts: Mapping[Site, int]) -> bool:
    """Return whether the hard rules allow all of the tasks at once."""
    mark = model.mark()
    try:
        for site, count in counts.items():
            if model.refusal(wait, site, scaled(wait.size, count)):
                return False
            model.charge(wait, site, scaled(wait.size, count))
        return True
    finally:
        model.undo(mark)


def _is_larger(wait: Wait, task: Tenant) -> bool:
    return not times_in(task.resources.scalars, wait.size)


def _keeps_processors(bookings: Sequence[Booking]) -> bool:
    return any(name == "cpus" or name in WHOLE_ONLY for each in bookings for name in each.kept)
