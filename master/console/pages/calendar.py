"""Advance reservations, and the timeline of reservations and maintenance by host."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

from master.api.operator import calendar as calls
from master.console.cache import Pacer
from master.console.pages.names import amounts
from master.console.paging import Json, Query, searchable
from master.core.calendar.room import agents_by_name
from master.core.state.calendar import Reservation, times
from master.core.state.windows import maintenance_times
from mesos_py.base.local_hosts import agent_name
from mesos_py.v1 import calendar_pb2 as cal
from mesos_py.v1 import operator_pb2 as op

RANGES: Final = {"6h": 6 * 3600, "1d": 86400, "7d": 7 * 86400, "30d": 30 * 86400}

type _Host = tuple[str, list[Json]]


async def reservations(query: Query) -> Json:
    """List the advance reservations, with their missing resources and conflicting tasks."""
    c, view = query.cluster, query.view

    async def collect(pacer: Pacer) -> list[Json]:
        listed, found = calls.visible(c, view, query.operator.now()), []
        agents = agents_by_name(c) if listed else {}
        for each in listed:
            found.append(_row(each, calls.status(c, each, agents, view, query.operator.now())))
            await pacer.step()
        return found

    def text(row: Json) -> str:
        return " ".join((row["id"], row["role"], *row["hosts"]))

    rows = await query.cache.get(("advance-reservations", view.key), collect)
    orders: dict[str, Callable[[Json], Any]] = {
        "start": lambda row: row["start"],
        "name": lambda row: row["id"],
    }
    return await searchable(query, rows, text, orders, "start").page(query, dict)


def _row(reservation: Reservation, status: cal.Status) -> Json:
    return {
        "id": reservation.name,
        "role": reservation.role,
        "state": "active" if status.active else "scheduled",
        "start": reservation.start_s,
        "end": reservation.end_s if reservation.end_s < math.inf else None,
        "count": reservation.count,
        "resources": amounts(reservation.bundle.scalars) or None,
        "hosts": list(_hosts(reservation)),
        "missing": status.missing,
        "problems": list(status.problems),
        "obstacle_count": status.obstacle_count,
        "obstacles": [
            {"framework": each.framework_id, "id": each.id, "executor": each.executor}
            for each in status.obstacles
        ],
    }


def _hosts(reservation: Reservation) -> dict[str, int]:
    """Count a reservation's bundles by host. The count is 0 for a host that is reserved whole."""
    if not reservation.bundle:
        return {agent_name(host): 0 for host in reservation.message.hosts}
    found: dict[str, int] = {}
    for each in reservation.message.placements:
        name = agent_name(each.hostname)
        found[name] = found.get(name, 0) + each.count
    return found


async def timeline(query: Query) -> Json:
    """List the hosts that have a reservation or maintenance within `range` from now."""
    now = query.operator.now()
    until_s = now.wall_s + RANGES[query.choice("range", RANGES, "7d")]
    call = op.Call(type=op.Call.GET_MAINTENANCE_SCHEDULE)
    response = await query.operator.answer(call, query.view.caller)
    by_host: dict[str, list[Json]] = {}
    pacer = Pacer()
    for each in calls.visible(query.cluster, query.view, now):
        for host, count in _hosts(each).items() if each.start_s < until_s else ():
            span = _span(each.start_s, each.end_s) | {"name": each.name, "role": each.role}
            span["resources"] = amounts(times(each.bundle, count).scalars) or None
            by_host.setdefault(host, []).append(span)
            await pacer.step()
    for window in response.get_maintenance_schedule.schedule.windows:
        start_s, end_s = maintenance_times(window.unavailability)
        for machine in window.machine_ids if start_s < until_s and end_s > now.wall_s else ():
            host = agent_name(machine.hostname or machine.ip)
            by_host.setdefault(host, []).append(_span(start_s, end_s))

    def text(host: _Host) -> str:
        return " ".join((host[0], *(f"{each['name']} {each['role']}" for each in host[1])))

    def row(host: _Host) -> Json:
        return {"id": host[0], "spans": sorted(host[1], key=lambda each: each["start"])}

    listing = searchable(query, list(by_host.items()), text, {"name": lambda h: h[0]}, "name")
    return await listing.page(query, row) | {"from": now.wall_s, "until": until_s}


def _span(start_s: float, end_s: float) -> Json:
    """Describe a period of maintenance, which has no name, role or resources."""
    end = end_s if end_s < math.inf else None
    return {"start": start_s, "end": end, "name": "", "role": "", "resources": None}
