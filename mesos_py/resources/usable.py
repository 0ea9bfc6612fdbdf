"""Let a task that asks for unreserved resources also run on its role's reserved resources."""

from __future__ import annotations

from mesos_py.resources import ranges as rng
from mesos_py.resources.reservation_keys import is_for, is_refined, is_volume, plain_name, stack_of
from mesos_py.resources.vector import EMPTY, Resources, total


def for_role(resources: Resources, role: str, *, refines: bool = False) -> Resources:
    """Remove the reserved resources that a framework in `role` cannot use.

    Offers are already filtered in this way.
    """
    if not resources.has_reserved:
        return resources
    return resources.only(lambda key: is_for(key, role) and (refines or not is_refined(key)))


def usable(available: Resources) -> Resources:
    """Return `available` as unreserved resources, leaving out persistent volumes."""
    if not available.has_reserved:
        return available
    return available.only(lambda key: not is_volume(key)).plain


def take_any(available: Resources, wanted: Resources) -> Resources | None:
    """Choose resources from `available` that add up to `wanted`, or return None if too few exist.

    `wanted` must be given as unreserved resources, but the result may include reserved resources.
    The most refined (deeply nested) reservations are used first, and unreserved resources last.
    Persistent volumes are never taken.
    """
    if not available.has_reserved:
        return wanted if available.contains(wanted) else None
    names = [name for name in available.names() if not is_volume(name)]
    parts: list[Resources] = []
    for name in sorted(names, key=lambda name: -len(stack_of(name))):
        part = _matching_part(available, name, wanted)
        parts.append(part)
        wanted = wanted - part.plain
    return None if wanted else total(parts)


def _matching_part(available: Resources, key: str, wanted: Resources) -> Resources:
    """Return as much of the resource `key` as `wanted` requests under its unreserved name."""
    name = plain_name(key)
    if key in available.scalars:
        milli = min(available.scalars[key], wanted.scalars.get(name, 0))
        return Resources({key: milli}) if milli else EMPTY
    if key in available.ranges:
        spans = rng.intersection(available.ranges[key], wanted.ranges.get(name, ()))
        return Resources({}, {key: spans}) if spans else EMPTY
    items = available.sets[key] & wanted.sets.get(name, frozenset())
    return Resources({}, {}, {key: items}) if items else EMPTY
