"""Lookup of an agent's reservations and volumes from command-line arguments.

Operators give only a role and a quantity, but the master needs the full reservation (see
`mesos_py.resources.reservation_keys`). The `where` arguments name the agent in errors.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from mesos_py.errors import Conflict, InsufficientResources, InvalidValue, NotFound
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import (
    Reservation,
    Stack,
    is_reserved,
    is_volume,
    key_of,
    plain_name,
    role_of,
    stack_of,
    volume_of,
)
from mesos_py.resources.vector import total
from mesos_py.v1.operator_pb2 import Response

Label = tuple[str, str | None]
_MAX_LISTED: Final = 8


class Wanted(NamedTuple):
    """A filter that selects reservations by role and, optionally, principal and labels."""

    role: str
    principal: str | None = None
    labels: tuple[Label, ...] = ()

    def fits(self, last: Reservation) -> bool:
        return (
            last.role == self.role
            and self.principal in (None, last.principal)
            and set(self.labels) <= set(last.labels or ())
        )


def labels_of(texts: Iterable[str]) -> tuple[Label, ...]:
    """Parse labels of the form KEY=VALUE or KEY. Raises InvalidValue."""
    found: list[Label] = []
    for text in texts:
        key, equals, value = text.partition("=")
        if not key:
            raise InvalidValue("--label", text, "must have a key")
        found.append((key, value if equals else None))
    return tuple(found)


def new_labels(texts: Iterable[str]) -> dict[str, str | None]:
    """Parse the labels of a new reservation. Raises InvalidValue for a duplicate key."""
    found: dict[str, str | None] = {}
    for text in texts:
        ((key, value),) = labels_of([text])
        if key in found:
            raise InvalidValue("--label", text, f"the key {key!r} is given twice")
        found[key] = value
    return found


def has(agent: Response.GetAgents.Agent) -> Resources:
    """Return the agent's total resources."""
    return Resources.from_proto("total", agent.total_resources)


def by_stack(resources: Resources) -> dict[Stack, Resources]:
    """Group reserved resources, including volumes, by reservation stack."""
    stacks = dict.fromkeys(stack_of(key) for key in resources.names() if is_reserved(key))
    return {stack: _with_stack(resources, stack) for stack in stacks}


def _with_stack(resources: Resources, stack: Stack) -> Resources:
    return resources.only(lambda key: stack_of(key) == stack)


def without_volumes(resources: Resources) -> Resources:
    return resources.only(lambda key: not is_volume(key))


def label_text(labels: Iterable[Label]) -> str:
    return ",".join(key if value is None else f"{key}={value}" for key, value in labels)


def described(stack: Stack) -> str:
    """Describe a reservation briefly for an error message."""
    last = stack[-1]
    parts = [f"principal {last.principal}"] if last.principal is not None else []
    parts += [f"labels {label_text(last.labels)}"] if last.labels else []
    if len(stack) > 1:
        parts.append(f"within {stack[-2].role}")
    more = f" ({', '.join(parts)})" if parts else ""
    return f"{last.kind} for {last.role}{more}"


# ---- Reservations ----------------------------------------------------------------------------


def to_unreserve(where: str, resources: Resources, wanted: Wanted, amounts: Resources) -> Resources:
    """Return `amounts` tagged with the dynamic reservation that matches `wanted`.

    Raises NotFound if no reservation matches, InsufficientResources if none is large enough, and
    Conflict if several are.
    """
    found = _dynamic_reservations(where, resources, wanted)
    stack = _select_reservation(where, found, amounts)
    return amounts.renamed(lambda name: key_of(name, stack))


def all_to_unreserve(where: str, resources: Resources, wanted: Wanted) -> Resources:
    """Return all matching dynamic reservations, excluding volumes. Raises NotFound if none."""
    return total(_dynamic_reservations(where, resources, wanted).values())


def _dynamic_reservations(
    where: str, resources: Resources, wanted: Wanted
) -> dict[Stack, Resources]:
    matching = {
        stack: part
        for stack, part in by_stack(resources).items()
        if stack[-1].kind == "dynamic" and wanted.fits(stack[-1])
    }
    found = {stack: rest for stack, part in matching.items() if (rest := without_volumes(part))}
    if not found:
        reason = f"no matching dynamic reservation on {where}"
        if matching:
            reason = f"all matching resources on {where} are volumes; destroy them first"
        raise NotFound("reservation", _describe_filter(wanted), reason)
    return found


def disk_for_volume(where: str, resources: Resources, wanted: Wanted, mb: Resources) -> Resources:
    """Select reserved disk for a new volume. Raises the same errors as `to_unreserve`."""
    found = {
        stack: disks
        for stack, part in by_stack(without_volumes(resources)).items()
        if wanted.fits(stack[-1]) and (disks := part.only(lambda key: plain_name(key) == "disk"))
    }
    if not found:
        raise NotFound(
            "reservation", _describe_filter(wanted), f"no matching disk reservation on {where}"
        )
    stack = _select_reservation(where, found, mb)
    return mb.renamed(lambda name: key_of(name, stack))


def _select_reservation(where: str, found: dict[Stack, Resources], amounts: Resources) -> Stack:
    enough = [stack for stack, part in found.items() if part.plain.contains(amounts)]
    if len(enough) == 1:
        return enough[0]
    if enough:
        kinds = "; ".join(map(described, enough[:_MAX_LISTED]))
        text = f"{amounts}: {len(enough)} reservations on {where} match: {kinds}"
        raise Conflict(text, field="resources", value=str(amounts))
    closest = max(found.values(), key=lambda part: -len(part.plain.shortfalls(amounts)))
    name, requested, available = closest.plain.shortfalls(amounts)[0]
    text = f"{name}: {requested} requested, {available} reserved on {where}"
    raise InsufficientResources(text, field=name, value=requested)


def _describe_filter(wanted: Wanted) -> str:
    parts = [wanted.role]
    parts += [f"principal {wanted.principal}"] if wanted.principal is not None else []
    parts += [f"labels {label_text(wanted.labels)}"] if wanted.labels else []
    return ", ".join(parts)


# ---- Volumes ---------------------------------------------------------------------------------


def volumes_of(resources: Resources) -> dict[str, Resources]:
    """Return the persistent volumes in `resources`, by resource key."""
    return {
        key: Resources({key: milli})
        for key, milli in resources.scalars.items()
        if volume_of(key) is not None
    }


def find_volume(where: str, resources: Resources, volume_id: str, role: str | None) -> Resources:
    """Find a volume by id and, if given, role.

    Raises NotFound if there is none, and Conflict if several roles use the id.
    """
    found = {
        role_of(key): part
        for key, part in volumes_of(resources).items()
        if _id(key) == volume_id and role in (None, role_of(key))
    }
    if not found:
        of_role = f" for role {role}" if role is not None else ""
        raise NotFound("volume", volume_id, f"no such volume{of_role} on {where}")
    if len(found) > 1:
        roles = ", ".join(sorted(found))
        text = f"volume {volume_id!r} has {len(found)} matches on {where}, in roles {roles}"
        raise Conflict(f"{text}: specify --role", kind="volume", name=volume_id)
    return next(iter(found.values()))


def _id(key: str) -> str:
    volume = volume_of(key)
    return volume.volume_id if volume is not None else ""


__all__ = [
    "Label",
    "Wanted",
    "all_to_unreserve",
    "by_stack",
    "described",
    "disk_for_volume",
    "find_volume",
    "has",
    "label_text",
    "labels_of",
    "new_labels",
    "to_unreserve",
    "volumes_of",
    "without_volumes",
]
