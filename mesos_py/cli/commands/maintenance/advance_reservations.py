"""Build advance reservations from command-line options, and format them as table rows."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from mesos_py.cli import rows
from mesos_py.cli.commands.maintenance.windows import when
from mesos_py.config.types import MAX_INTEGER, duration_s
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1.calendar_pb2 import Reservation, Status

# A start time up to this far in the past means "now". An earlier time is probably a typo.
_START_TOLERANCE_S: Final = 300.0
# A map from each reservation field to the `calendar create` option that sets it.
OPTIONS: Final = {"name": "NAME", "attributes": "--attribute"} | {
    each: f"--{each}" for each in ("role", "start", "end", "lead", "hosts", "resources", "count")
}


def from_options(options: Mapping[str, Any], now: float) -> Reservation:
    """Build a reservation from the options of `calendar create`. The master validates the rest."""
    if options["duration_s"] is not None and options["end"] is not None:
        raise click.UsageError("specify --duration or --end, but not both")
    if not options["hosts"] and options["resources"] is None:
        raise click.UsageError("specify --hosts, --resources or both")
    found = Reservation(name=options["name"], role=options["role"], count=options["count"])
    start_s = when(options["start"], now, "--start")
    if start_s < now - _START_TOLERANCE_S:
        raise InvalidValue("--start", options["start"], "is in the past; omit it to start now")
    found.start.nanoseconds = _nanoseconds(start_s, "--start", options["start"])
    if options["duration_s"] is not None or options["end"] is not None:
        found.end.nanoseconds = _end_ns(options, start_s, now)
    found.lead.nanoseconds = min(round(options["lead_s"] * 1e9), MAX_INTEGER)
    found.hosts.extend(host.strip() for text in options["hosts"] for host in text.split(","))
    if options["resources"] is not None:
        bundle = Resources.parse(options["resources"], "--resources")
        if not bundle:
            raise InvalidValue("--resources", options["resources"], "must not be empty")
        found.resources.extend(bundle.to_proto())
    for text in options["attributes"]:
        name, _, value = text.partition(":")
        if not name or not value or name in found.attributes:
            raise InvalidValue("--attribute", text, "must be NAME:VALUE, with each name once")
        found.attributes[name] = value
    return found


def _end_ns(options: Mapping[str, Any], start_s: float, now: float) -> int:
    if (length_s := options["duration_s"]) is not None:
        end_s, given = start_s + length_s, ("--duration", duration_s.show(length_s))
    else:
        end_s, given = when(options["end"], now, "--end"), ("--end", options["end"])
    if end_s <= start_s:
        raise InvalidValue(*given, "must put the end after the start")
    return _nanoseconds(end_s, *given)


def _nanoseconds(time_s: float, option: str, value: str) -> int:
    if time_s * 1e9 >= MAX_INTEGER:
        what = "start" if option == "--start" else "end"
        raise InvalidValue(option, value, f"must put the {what} before 2262-04-11")
    return round(time_s * 1e9)


def row(status: Status) -> dict[str, Any]:
    """Convert a reservation's status to the row that tables and `--json` show."""
    each = status.reservation
    placed = list(dict.fromkeys(placement.hostname for placement in each.placements))
    return {
        "name": each.name,
        "role": each.role,
        "state": "active" if status.active else "scheduled",
        "start": each.start.nanoseconds / 1e9,
        "end": each.end.nanoseconds / 1e9 if each.HasField("end") else None,
        "lead": each.lead.nanoseconds / 1e9,
        "resources": rows.resources(each.resources),
        "count": each.count or len(each.hosts),
        "hosts": placed if each.resources else list(each.hosts),
        "allowed_hosts": list(each.hosts),
        "attributes": dict(sorted(each.attributes.items())),
        "placements": [
            {"agent_id": one.agent_id, "hostname": one.hostname, "count": one.count}
            for one in each.placements
        ],
        "missing": status.missing,
        "problems": list(status.problems),
        "obstacle_count": status.obstacle_count,
        "obstacles": [
            {
                "kind": "executor" if one.executor else "task",
                "id": one.id,
                "framework_id": one.framework_id,
                "hostname": one.hostname,
                "until": one.until.nanoseconds / 1e9 if one.HasField("until") else None,
            }
            for one in status.obstacles
        ],
    }
