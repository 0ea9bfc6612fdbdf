"""Encoding of reservations and persistent volumes in resource keys.

`Resources` stores quantities by key. Each reservation has its own key, so arithmetic keeps it
separate without additional metadata:

- `cpus(ads)`: statically reserved for the role ads.
- `cpus([["ads","static"],["ads/x","dynamic","alice"]])`: a refined reservation.
- `disk([["ads","static"],{"volume":["v1","data"]}])`: the persistent volume v1.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import Final, NamedTuple

from mesos_py.base.ids import check_role
from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.resources import volume_info
from mesos_py.resources.volume_info import Volume
from mesos_py.v1 import types_pb2 as pb

Info = pb.Resource.ReservationInfo
_TYPES: Final = {Info.STATIC: "static", Info.DYNAMIC: "dynamic"}
_NUMBERS: Final = {word: number for number, word in _TYPES.items()}
# Maximum depth of a reservation stack.
MAX_REFINED: Final = 32
# These values become part of keys, so their size is bounded.
MAX_PRINCIPAL: Final = 255
MAX_LABELS: Final = 32
MAX_LABEL: Final = 255
# Maximum size of a whole key.
MAX_STACK_BYTES: Final = 4096
# Only volume keys have this suffix.
_VOLUME_END: Final = "]}])"


class Reservation(NamedTuple):
    """One level of a reservation stack. Only dynamic ones have a principal and labels."""

    role: str
    kind: str = "static"
    principal: str | None = None
    labels: tuple[tuple[str, str | None], ...] | None = None


Stack = tuple[Reservation, ...]


def is_reserved(key: str) -> bool:
    return key.endswith(")")


def plain_name(key: str) -> str:
    """Return the resource name of a key: "cpus" for "cpus(ads)"."""
    return key.partition("(")[0]


def is_volume(key: str) -> bool:
    """Return whether `key` denotes a persistent volume."""
    return key.endswith(_VOLUME_END)


def key_of(name: str, stack: Stack, volume: Volume | None = None) -> str:
    """Return the canonical key for a resource name, reservation stack and optional volume."""
    if not stack:
        return name
    first = stack[0]
    if volume is None and len(stack) == 1 and first == Reservation(first.role):
        role = first.role
        if role[0] != "[" and not role.endswith(_VOLUME_END[:-1]):
            return f"{name}({role})"
    items: list[object] = [_item(each) for each in stack]
    if volume is not None:
        items.append({"volume": _volume_item(volume)})
    return f"{name}({json.dumps(items, separators=(',', ':'))})"


def volume_mark(volume_id: str) -> str:
    """Return a substring of every key of this volume id, for filtering without parsing."""
    return f'{{"volume":[{json.dumps(volume_id)},'


def _volume_item(volume: Volume) -> list[object]:
    item: list[object] = [volume.volume_id, volume.container_path]
    if volume.principal is not None or volume.read_only:
        item.append(volume.principal)
    if volume.read_only:
        item.append("RO")
    return item


def _item(each: Reservation) -> list[object]:
    item: list[object] = [each.role, each.kind]
    if each.principal is not None or each.labels is not None:
        item.append(each.principal)
    if each.labels is not None:
        item.append(each.labels)
    return item


@lru_cache(maxsize=10_000)
def stack_of(key: str) -> Stack:
    """Return the reservations of a key, least refined first, or () if it is unreserved."""
    inner = key.partition("(")[2][:-1]
    if not inner:
        return ()
    if not inner.startswith("["):
        return (Reservation(inner),)
    stack = []
    for each in json.loads(inner):
        if isinstance(each, dict):
            continue
        role, kind, *rest = each
        principal = rest[0] if rest else None
        labels = tuple((k, v) for k, v in rest[1]) if len(rest) > 1 else None
        stack.append(Reservation(role, kind, principal, labels))
    return tuple(stack)


@lru_cache(maxsize=10_000)
def volume_of(key: str) -> Volume | None:
    """Return the persistent volume encoded in `key`, or None."""
    if not is_volume(key):
        return None
    volume_id, path, *rest = json.loads(key.partition("(")[2][:-1])[-1]["volume"]
    return Volume(volume_id, path, rest[0] if rest else None, len(rest) > 1)


def role_of(key: str) -> str:
    """Return the role of the most refined reservation, or "*" if unreserved."""
    stack = stack_of(key)
    return stack[-1].role if stack else "*"


def in_words(key: str) -> str:
    """Describe a key in readable form, such as "cpus reserved for ads"."""
    stack, volume = stack_of(key), volume_of(key)
    if not stack:
        return key
    if volume is not None:
        return f"volume {volume.volume_id} of {stack[-1].role}"
    by = f" by {stack[-1].principal}" if stack[-1].principal is not None else ""
    return f"{plain_name(key)} reserved for {stack[-1].role}{by}"


def is_refined(key: str) -> bool:
    """Return whether the key has more than one level of reservation."""
    return len(stack_of(key)) > 1


def is_dynamic(key: str) -> bool:
    """Return whether the key's last reservation is dynamic."""
    stack = stack_of(key)
    return bool(stack) and stack[-1].kind == "dynamic"


def is_kept(key: str) -> bool:
    """Return whether the agent must checkpoint this key: a dynamic reservation or a volume."""
    return is_dynamic(key) or is_volume(key)


@lru_cache(maxsize=10_000)
def disk_of(key: str) -> str:
    """Return the key of the reserved disk that backs a volume."""
    return key_of(plain_name(key), stack_of(key))


def before(key: str) -> str:
    """Return the key with its last reservation removed."""
    return key_of(plain_name(key), stack_of(key)[:-1])


def before_all(key: str) -> str:
    """Return the key with all dynamic reservations and any volume removed."""
    return key_of(plain_name(key), tuple(x for x in stack_of(key) if x.kind == "static"))


def is_for(key: str, role: str) -> bool:
    """Return whether the key is unreserved, or reserved for `role` or one of its ancestors."""
    owner = role_of(key)
    return owner in ("*", role) or role.startswith(owner + "/")


# --- Protobuf conversion -------------------------------------------------------------------------


def key_from(where: str, message: pb.Resource) -> str:
    """Return the key of a `Resource` message.

    Accepts both `reservations` and the legacy `role` and `reservation` fields. Raises
    InvalidResources, with a path under `where`, for invalid reservations or volumes and for
    unsupported features: revocable and shared resources, disk sources and resource providers.
    """
    _reject_unsupported(where, message)
    volume = volume_info.from_disk(where, message) if message.HasField("disk") else None
    if message.reservations:
        stack = _parse_stack(where, message)
    elif message.HasField("role") and message.role != "*":
        stack = (_parse_legacy(where, message),)
    elif message.HasField("reservation"):
        raise InvalidResources(f"{where}.role", "*", "a reservation must be for a role")
    elif volume is not None:
        raise InvalidResources(f"{where}.role", "*", "a volume requires reserved disk")
    else:
        return message.name
    key = key_of(message.name, stack, volume)
    size = len(key.encode())
    if size > MAX_STACK_BYTES:
        # Reject the key before it can enter the parse caches.
        contents = "its roles, principals, labels and volume"
        reason = f"bytes for {contents}; the limit is {MAX_STACK_BYTES}"
        raise InvalidResources(f"{where}.reservations", size, reason)
    return key


def _parse_stack(where: str, message: pb.Resource) -> Stack:
    where = f"{where}.reservations"
    if message.HasField("role") or message.HasField("reservation"):
        reason = "cannot be given together with role or reservation"
        raise InvalidResources(where, message.role or "*", reason)
    if len(message.reservations) > MAX_REFINED:
        reason = f"must be at most {MAX_REFINED}"
        raise InvalidResources(where, len(message.reservations), reason)
    stack: list[Reservation] = []
    for info in message.reservations:
        if info.type not in _TYPES:
            raise InvalidResources(f"{where}.type", info.type, "must be STATIC or DYNAMIC")
        reservation = _parse_reservation(where, info, info.role, _TYPES[info.type])
        if stack and reservation.kind == "static":
            raise InvalidResources(f"{where}.type", "STATIC", "only the first can be static")
        if stack and not reservation.role.startswith(stack[-1].role + "/"):
            reason = f"must be below {stack[-1].role}, the role that it refines"
            raise InvalidResources(f"{where}.role", reservation.role, reason)
        stack.append(reservation)
    return tuple(stack)


def _parse_legacy(where: str, message: pb.Resource) -> Reservation:
    if not message.HasField("reservation"):
        return _parse_reservation(where, Info(), message.role, "static")
    info = message.reservation
    if info.HasField("role") or info.HasField("type"):
        reason = "must not have a role or a type; set the role on the resource"
        raise InvalidResources(f"{where}.reservation", info.role, reason)
    return _parse_reservation(where, info, message.role, "dynamic")


def _parse_reservation(where: str, info: Info, role: str, kind: str) -> Reservation:
    try:
        check_role(f"{where}.role", role)
    except InvalidValue as error:
        raise InvalidResources(f"{where}.role", role, error.reason) from None
    if role == "*":
        raise InvalidResources(f"{where}.role", role, "cannot reserve resources for the role '*'")
    principal = info.principal if info.HasField("principal") else None
    labels = None
    if info.HasField("labels"):
        # Sort, so that label order does not affect the key.
        labels = tuple(
            sorted(
                (
                    (each.key, each.value if each.HasField("value") else None)
                    for each in info.labels.labels
                ),
                key=lambda label: (label[0], label[1] is not None, label[1] or ""),
            )
        )
    _check_sizes(where, principal, labels or ())
    if kind == "static" and (principal is not None or labels is not None):
        reason = "a static reservation cannot have a principal or labels"
        raise InvalidResources(f"{where}.principal", principal or "", reason)
    return Reservation(role, kind, principal, labels)


def _check_sizes(
    where: str, principal: str | None, labels: tuple[tuple[str, str | None], ...]
) -> None:
    if principal is not None and len(principal.encode()) > MAX_PRINCIPAL:
        reason = f"must be at most {MAX_PRINCIPAL} bytes"
        raise InvalidResources(f"{where}.principal", principal, reason)
    if len(labels) > MAX_LABELS:
        raise InvalidResources(f"{where}.labels", len(labels), f"must be at most {MAX_LABELS}")
    for text in (text for label in labels for text in label if text is not None):
        if len(text.encode()) > MAX_LABEL:
            reason = f"must be at most {MAX_LABEL} bytes each"
            raise InvalidResources(f"{where}.labels", text, reason)


def mark(message: pb.Resource, key: str) -> None:
    """Set the reservation and volume fields of `message` from `key`."""
    volume = volume_of(key)
    if volume is not None:
        volume_info.put(message, volume)
    for each in stack_of(key):
        info = message.reservations.add(role=each.role, type=_NUMBERS[each.kind])
        if each.principal is not None:
            info.principal = each.principal
        if each.labels is not None:
            info.labels.SetInParent()
            for name, value in each.labels:
                info.labels.labels.add(key=name, value=value)


def put_older_form(message: pb.Resource) -> None:
    """Replace `message.reservations` with the legacy `role` and `reservation` fields."""
    if message.reservations:
        _set_legacy_fields(message)
        del message.reservations[:]


def put_both_forms(message: pb.Resource) -> None:
    """Add the legacy reservation fields alongside `reservations`, as Mesos endpoints do."""
    if message.reservations:
        _set_legacy_fields(message)
    else:
        message.role = "*"


def _set_legacy_fields(message: pb.Resource) -> None:
    last = message.reservations[-1]
    message.role = last.role
    if last.type == Info.DYNAMIC:
        message.reservation.CopyFrom(last)
        message.reservation.ClearField("role")
        message.reservation.ClearField("type")


def _reject_unsupported(where: str, message: pb.Resource) -> None:
    if message.HasField("revocable"):
        raise InvalidResources(where, "revocable", "revocable resources are not supported")
    if message.HasField("shared"):
        raise InvalidResources(where, "shared", "shared resources are not supported")
    if message.HasField("provider_id"):
        reason = "resource providers are not supported"
        raise InvalidResources(where, message.provider_id.value, reason)
