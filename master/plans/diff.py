"""Compare two plans value by value, ignoring layout and comments."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from master.allocator.plan.model import REST, Amount, Hosts, Plan
from master.plans.parser import consumer_place
from master.plans.values import DAYS, clock_text
from mesos_py.config.types import duration_text
from mesos_py.resources import Resources

_DURATIONS = frozenset(
    {"lend_max_grace", "return_within", "reclaim_grace", "min_run"}
    | {"switch_delay", "reclaim_delay", "hold"}
)


class Change(NamedTuple):
    """A difference between two plans. An absent value is "", and `key` is "" for a whole table."""

    where: str
    key: str
    before: str
    after: str


def compare(old: Plan | None, new: Plan) -> list[Change]:
    """List what differs. Without an old plan, everything is new."""
    before, after = dict(_values(old)) if old is not None else {}, dict(_values(new))
    changes = [
        Change(*key, before.get(key, ""), after.get(key, ""))
        for key in {**after, **before}
        if before.get(key) != after.get(key)
    ]
    # The order decides which group gets an agent, and which consumer gets an odd unit.
    for kind in ("group", "consumer") if old is not None else ():
        one, other = (
            [w for w, key in each if not key and w.startswith(kind) and (w, "") in rest]
            for each, rest in ((before, after), (after, before))
        )
        moved = next((pair for pair in zip(one, other, strict=True) if pair[0] != pair[1]), None)
        if moved is not None:
            changes.append(Change("plan", f"{kind} order", *(f"{each} first" for each in moved)))
    return changes


def setting_text(key: str, value: Any) -> str:
    """Format a value as it would be typed, without quotes."""
    if key in _DURATIONS and value is not None:
        return duration_text(value)
    if isinstance(value, float):
        return f"{value:.12g}"
    if isinstance(value, (bool, tuple)):
        return json.dumps(value)
    return str(value) if isinstance(value, (Amount, Hosts, str, int)) else ""


def _values(plan: Plan) -> Iterator[tuple[tuple[str, str], str]]:
    yield ("plan", "name"), plan.name
    yield ("plan", "timezone"), str(plan.zone)
    yield ("plan", "default group"), plan.default_group
    yield from _table("plan", dataclasses.asdict(plan.rules))
    for group in (each for each in plan.groups if each.name != REST):
        fields = {
            "": "defined",
            "hosts": ", ".join(sorted(group.hosts or ())),
            "where": group.where and group.where.text,
            "slot": group.slot and str(Resources(dict(group.slot))),
            "slots": group.slots and group.slots.text,
            "host_choice": group.host_choice,
        }
        yield from _table(f'group "{group.name}"', fields)
    for path, consumer in plan.consumers.items():
        fields = {"": "defined", "moved_from": consumer.moved_from, **consumer.values}
        yield from _table(consumer_place(path).where, fields)
        for name, settings in consumer.by_group.items():
            yield from _table(consumer_place(path, group=name).where, settings)
    for interval in plan.intervals:
        fields = {
            "": "defined",
            "from": clock_text(interval.start),
            "to": clock_text(interval.end),
            "days": ", ".join(DAYS[day] for day in sorted(interval.days)),
            "dates": ", ".join(map(str, sorted(interval.dates))),
        }
        yield from _table(f'interval "{interval.name}"', fields)
        for (path, name), settings in interval.rows.items():
            yield from _table(consumer_place(path, interval.name, name).where, settings)


def _table(where: str, fields: Mapping[str, Any]) -> Iterator[tuple[tuple[str, str], str]]:
    for key, value in fields.items():
        if text := setting_text(key, value):
            yield (where, key), text
