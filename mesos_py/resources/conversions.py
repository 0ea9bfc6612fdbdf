"""The effect of reservation and volume operations on an agent's resources.

Reservations and volumes are encoded in resource keys (see `reservation_keys`). An operation
therefore replaces `consumed` with `converted`, which has the same quantities under other keys. The
master and the agent both use this module to interpret operations.

An agent's total is its configured resources with dynamic reservations and volumes applied.
`with_reserved` applies them, and `reserved_part` extracts them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from typing import Final, NamedTuple

from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.resources import reservation_keys, volume_info
from mesos_py.resources.ranges import Ranges, normalised, overlap, text
from mesos_py.resources.scalars import to_milli
from mesos_py.resources.vector import EMPTY, Resources
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation
_ID: Final = "disk.persistence.id"
# Building an index costs about as much as this many scans.
_MAX_SCANS: Final = 16
_Finder = Callable[[str], Iterable[str]]


class Conversion(NamedTuple):
    """The effect of an operation: `consumed` is replaced by `converted`."""

    consumed: Resources
    converted: Resources

    def apply(self, resources: Resources) -> Resources:
        """Return an agent's total `resources` after the conversion.

        Raises InsufficientResources if the consumed resources are missing, or InvalidResources if a
        role would have two volumes with the same id.
        """
        rest = resources - self.consumed
        before = self.consumed.scalars
        # A resized volume keeps its key and is not new.
        _require_new(rest, [key for key in self.converted.scalars if key not in before])
        return rest + self.converted


def conversion_of(operation: pb.Offer.Operation, known: Resources = EMPTY) -> Conversion:
    """Return the effect of RESERVE, UNRESERVE, CREATE, DESTROY, GROW_VOLUME or SHRINK_VOLUME.

    Existing volumes are matched by id against `known` and take their keys from it. Raises
    InvalidValue for other operation types, and InvalidResources for resources that are invalid,
    duplicated or of the wrong kind for the operation.
    """
    if operation.type == Operation.RESERVE:
        request = operation.reserve
        converted = _dynamic("reserve.resources", request.resources)
        if not request.source:
            return Conversion(_unreserve_keys(converted, reservation_keys.before), converted)
        return _change_reservation(_no_volumes("reserve.source", request.source), converted)
    if operation.type == Operation.UNRESERVE:
        consumed = _dynamic("unreserve.resources", operation.unreserve.resources)
        return Conversion(consumed, _unreserve_keys(consumed, reservation_keys.before))
    if operation.type == Operation.CREATE:
        converted = _volumes("create.volumes", operation.create.volumes)
        require_new_volumes(EMPTY, converted, f"create.volumes.{_ID}")
        return Conversion(converted.renamed(reservation_keys.disk_of), converted)
    if operation.type == Operation.DESTROY:
        consumed = _volumes("destroy.volumes", operation.destroy.volumes)
        consumed = with_volumes_as(known, consumed)
        return Conversion(consumed, consumed.renamed(reservation_keys.disk_of))
    if operation.type == Operation.GROW_VOLUME:
        return _grow(operation.grow_volume, known)
    if operation.type == Operation.SHRINK_VOLUME:
        return _shrink(operation.shrink_volume, known)
    name = name_of(Operation.Type, operation.type)
    raise InvalidValue("operations.type", name, "is not supported")


def _volumes(field: str, messages: Iterable[pb.Resource]) -> Resources:
    resources = Resources.from_proto(field, messages)
    if not resources:
        raise InvalidResources(field, "", "must not be empty")
    for key in resources.names():
        volume = reservation_keys.volume_of(key)
        if volume is None:
            where = f"{field}.{reservation_keys.plain_name(key)}"
            raise InvalidResources(where, key, "is not a persistent volume")
        if volume.read_only:
            where = f"{field}.{reservation_keys.plain_name(key)}.volume.mode"
            raise InvalidResources(where, "RO", "must be RW: only a task's mount can be read-only")
    return resources


def _grow(request: pb.Offer.Operation.GrowVolume, known: Resources) -> Conversion:
    volume = with_volumes_as(known, _volumes("grow_volume.volume", [request.volume]))
    addition = Resources.from_proto("grow_volume.addition", [request.addition])
    (key,) = volume.names()
    disk = reservation_keys.disk_of(key)
    if addition.names() != [disk]:
        reason = f"must be disk with the same reservation as the volume ({disk})"
        raise InvalidResources("grow_volume.addition", str(addition), reason)
    grown = volume.scalars[key] + addition.scalars[disk]
    return Conversion(volume + addition, Resources({key: grown}))


def _shrink(request: pb.Offer.Operation.ShrinkVolume, known: Resources) -> Conversion:
    volume = with_volumes_as(known, _volumes("shrink_volume.volume", [request.volume]))
    (key,) = volume.names()
    given = request.subtract.value
    field = "shrink_volume.subtract"
    try:
        milli = to_milli(volume_info.RESOURCE, given)
    except InvalidResources as error:
        raise InvalidResources(field, given, error.reason) from None
    left = volume.scalars[key] - milli
    if left <= 0:
        reason = f"must be less than the volume size, {volume.scalar(key):g}"
        raise InvalidResources(field, given, reason)
    return Conversion(volume, Resources({key: left, reservation_keys.disk_of(key): milli}))


def with_volumes_as(known: Resources, resources: Resources) -> Resources:
    """Return `resources` with each volume's key replaced by its key in `known`.

    The keys can differ because a task may choose its own mount path and mode. Raises
    InvalidResources if a volume appears twice.
    """
    if not resources.has_volumes:
        return resources
    find = _finder(known, len(resources.scalars))
    scalars: dict[str, int] = {}
    for key, milli in resources.scalars.items():
        name = _known_key(known, find, key) if reservation_keys.is_volume(key) else key
        if name in scalars:
            raise InvalidResources(_ID, _identity(key)[1], "appears twice")
        scalars[name] = milli
    return Resources(scalars, resources.ranges, resources.sets)


def _known_key(known: Resources, find: _Finder, key: str) -> str:
    """Return the key of the same volume in `known`, or `key` if there is none."""
    if key in known.scalars:
        return key
    own = _identity(key)
    return next((name for name in find(own[1]) if _identity(name) == own), key)


def _finder(known: Resources, lookups: int) -> _Finder:
    """Return a lookup of volume names by id: a scan for few lookups, an index for many."""
    if lookups <= _MAX_SCANS:
        return partial(_keys_with_id, known)
    index: defaultdict[str, list[str]] = defaultdict(list)
    for key in filter(reservation_keys.is_volume, known.scalars):
        index[_role_and_id(key)[1]].append(key)
    return index.__getitem__


def _keys_with_id(known: Resources, volume_id: str) -> Iterator[str]:
    """Yield the keys of volumes with this id in any role, using a fast substring scan."""
    mark = reservation_keys.volume_mark(volume_id)
    return (name for name in known.scalars if mark in name and reservation_keys.is_volume(name))


def _identity(key: str) -> tuple[str, str]:
    """Return a volume's backing disk key and its id."""
    volume = reservation_keys.volume_of(key)
    assert volume is not None
    return reservation_keys.disk_of(key), volume.volume_id


def require_new_volumes(known: Resources, made: Resources, field: str = _ID) -> None:
    """Raise InvalidResources if adding `made` to `known` duplicates a volume id within a role."""
    _require_new(known, made.scalars, field)


def _require_new(known: Resources, names: Collection[str], field: str = _ID) -> None:
    find = _finder(known, len(names))
    found: set[tuple[str, str]] = set()
    for key in filter(reservation_keys.is_volume, names):
        role, volume_id = identity = _role_and_id(key)
        exists = any(_role_and_id(name) == identity for name in find(volume_id))
        if exists or identity in found:
            reason = f"role {role} already has a volume with this id on the agent"
            raise InvalidResources(field, volume_id, reason)
        found.add(identity)


def _role_and_id(key: str) -> tuple[str, str]:
    volume = reservation_keys.volume_of(key)
    assert volume is not None
    return reservation_keys.role_of(key), volume.volume_id


def _dynamic(field: str, messages: Iterable[pb.Resource]) -> Resources:
    resources = _no_volumes(field, messages)
    if not resources:
        raise InvalidResources(field, "", "must not be empty")
    for key in resources.names():
        if not reservation_keys.is_dynamic(key):
            where = f"{field}.{reservation_keys.plain_name(key)}"
            raise InvalidResources(where, key, "is not dynamically reserved")
    return resources


def _no_volumes(field: str, messages: Iterable[pb.Resource]) -> Resources:
    resources = Resources.from_proto(field, messages)
    for key in filter(reservation_keys.is_volume, resources.scalars):
        where = f"{field}.{reservation_keys.plain_name(key)}"
        raise InvalidResources(where, key, "is a volume, which has to be destroyed first")
    return resources


def _change_reservation(source: Resources, converted: Resources) -> Conversion:
    """Build a conversion that replaces dynamic reservations and keeps the static ones."""
    given = _unreserve_keys(source, reservation_keys.before_all)
    wanted = _unreserve_keys(converted, reservation_keys.before_all)
    if given != wanted:
        reason = f"must match the resources apart from dynamic reservations ({wanted})"
        raise InvalidResources("reserve.source", str(given), reason)
    return Conversion(source, converted)


def _unreserve_keys(resources: Resources, name_before: Callable[[str], str]) -> Resources:
    """Map each key to its key before the reservation, merging the quantities.

    Raises InvalidResources if a port or set item belongs to two reservations.
    """
    scalars: defaultdict[str, int] = defaultdict(int)
    spans: defaultdict[str, list[tuple[int, int]]] = defaultdict(list)
    sets: defaultdict[str, list[str]] = defaultdict(list)
    for key, milli in resources.scalars.items():
        scalars[name_before(key)] += milli
    for key, ranges in resources.ranges.items():
        spans[name_before(key)] += ranges
    for key, items in resources.sets.items():
        sets[name_before(key)] += items
    return Resources(
        dict(scalars),
        {name: _disjoint(name, pairs) for name, pairs in spans.items()},
        {name: _distinct(name, items) for name, items in sets.items()},
    )


def _disjoint(name: str, pairs: list[tuple[int, int]]) -> Ranges:
    duplicate = overlap(pairs)
    if duplicate is not None:
        raise InvalidResources(name, text((duplicate,)), "overlaps another reservation")
    return normalised(pairs)


def _distinct(name: str, items: list[str]) -> frozenset[str]:
    found = frozenset(items)
    if len(found) < len(items):
        duplicate = next(item for item, times in Counter(items).items() if times > 1)
        raise InvalidResources(name, duplicate, "is also in another reservation")
    return found


def reserved_part(resources: Resources) -> Resources:
    """Return the dynamic reservations and persistent volumes in `resources`."""
    return resources.only(reservation_keys.is_kept) if resources.has_reserved else EMPTY


def with_reserved(configured: Resources, dynamic: Resources) -> Resources:
    """Apply the reservations and volumes in `dynamic` to an agent's `configured` resources.

    Raises InvalidResources if `dynamic` contains anything else or has duplicates, and
    InsufficientResources if it does not fit.
    """
    if not dynamic:
        return configured
    for key in dynamic.names():
        if not reservation_keys.is_kept(key):
            raise InvalidResources("reserved", key, "is not dynamically reserved")
    require_new_volumes(EMPTY, dynamic)
    return configured - _unreserve_keys(dynamic, reservation_keys.before_all) + dynamic


__all__ = [
    "Conversion",
    "conversion_of",
    "require_new_volumes",
    "reserved_part",
    "with_reserved",
    "with_volumes_as",
]
