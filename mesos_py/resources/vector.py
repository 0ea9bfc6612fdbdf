"""The `Resources` type and exact resource arithmetic.

As in Mesos (src/common/values.cpp), scalars have three decimal places. They are stored as integer
thousandths, so sums never drift: 4.1 - 1.1 is exactly 3.0.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterable
from decimal import Decimal
from typing import Final, Literal

from mesos_py.base.enums import name_of
from mesos_py.errors import InsufficientResources, InvalidResources
from mesos_py.resources import dynamic_ports, reservation_keys
from mesos_py.resources import ranges as rng
from mesos_py.resources.parser import parsed
from mesos_py.resources.ranges import Ranges
from mesos_py.resources.scalars import (
    MAX_SCALAR,
    MILLI,
    NAME,
    WHOLE_ONLY,
    checked_ranges,
    checked_set,
    milli_text,
    set_text,
    to_milli,
)
from mesos_py.v1 import types_pb2 as pb


class Resources:
    """An immutable collection of named scalars, ranges and sets.

    Create one with `Resources.of(cpus=1, mem=128)`, `parse` or `from_proto`. Values are hashable,
    support `+` and `-`, and are false when empty. `cpus` is in cores; `mem` and `disk` are in MB.
    Zero quantities are not stored.

    Reserved resources have their own keys, such as "cpus(ads)", so "cpus" means unreserved CPUs
    only. Use `plain` to ignore reservations.

    Attributes:
        scalars: Quantities in thousandths, by key.
        ranges: Sorted, inclusive `(begin, end)` pairs, by key.
        sets: Sets of strings, by key.
    """

    __slots__ = ("_plain", "_proto", "_serial", "ranges", "scalars", "sets")

    # Read-only after construction.
    scalars: dict[str, int]
    ranges: dict[str, Ranges]
    sets: dict[str, frozenset[str]]

    def __init__(
        self,
        scalars: dict[str, int] | None = None,
        ranges: dict[str, Ranges] | None = None,
        sets: dict[str, frozenset[str]] | None = None,
    ) -> None:
        """Wrap the dicts without copying or validating. Scalars must be nonzero thousandths."""
        self.scalars = scalars if scalars is not None else {}
        self.ranges = ranges if ranges is not None else {}
        self.sets = sets if sets is not None else {}
        self._proto: tuple[pb.Resource, ...] | None = None
        # False: nothing is reserved. Caching `self` instead would create a reference cycle.
        self._plain: Resources | Literal[False] | None = None
        # Unique and nonzero once the value is interned.
        self._serial = 0

    def __getstate__(self) -> tuple[dict[str, object] | None, dict[str, object]]:
        """Pickle the amounts without the caches."""
        amounts = {"scalars": self.scalars, "ranges": self.ranges, "sets": self.sets}
        return getattr(self, "__dict__", None), {**amounts, "_plain": None, "_proto": None}

    # --- Construction and conversion -------------------------------------------------------------

    @classmethod
    def of(
        cls,
        ports: Iterable[tuple[int, int]] | None = None,
        **scalars: float | int | Decimal,
    ) -> Resources:
        """Create resources from scalars and port ranges: `of(cpus=0.5, ports=[(1, 9)])`.

        Raises InvalidResources for an invalid range, or a quantity that is not positive and finite.
        """
        amounts = {name: to_milli(name, value) for name, value in scalars.items()}
        spans: dict[str, Ranges] = {}
        if ports is not None:
            spans["ports"] = checked_ranges("ports", ports)
        return cls(amounts, spans)

    @classmethod
    def parse(cls, text: str, field: str = "resources") -> Resources:
        """Parse a string such as "cpus:4;mem:1024;ports:[31000-32000];names:{a,b}".

        Raises InvalidResources naming `field` and the invalid item.
        """
        return cls(*parsed(text, field, reservable=False))

    @classmethod
    def parse_reserved(cls, text: str, field: str = "resources") -> Resources:
        """Parse like `parse`, also allowing static reservations: "cpus:4;cpus(ads):2"."""
        return cls(*parsed(text, field, reservable=True))

    @classmethod
    def from_proto(cls, field: str, messages: Iterable[pb.Resource]) -> Resources:
        """Create resources from protobuf `Resource` messages.

        As in Mesos, entries with the same key are summed and empty entries are dropped. Raises
        InvalidResources, with a path under `field`, for an invalid name, value, type or
        reservation, and for unsupported features such as revocable or shared resources.
        """
        items = messages if isinstance(messages, list) else list(messages)
        key = tuple([item.SerializeToString() for item in items]) if len(items) <= 4 else ()
        cached = _proto_cache.get(key)
        if cached is not None:
            return cached
        result = _interned(cls._from_proto(field, items))
        if key and sum(map(len, key)) <= _CACHE_MAX_KEY_BYTES:
            if len(_proto_cache) >= _CACHE_MAX_ENTRIES:
                _proto_cache.clear()
            _proto_cache[key] = result
        return result

    @classmethod
    def _from_proto(cls, field: str, messages: Iterable[pb.Resource]) -> Resources:
        scalars: dict[str, int] = {}
        spans: dict[str, list[tuple[int, int]]] = {}
        sets: dict[str, list[str]] = {}
        types: dict[str, pb.Value.Type.ValueType] = {}
        for message in messages:
            if not NAME.fullmatch(message.name):
                raise InvalidResources(
                    f"{field}.name", message.name, "is not a valid resource name"
                )
            where = f"{field}.{message.name}"
            name = reservation_keys.key_from(where, message)
            _check_same_type(where, message, types.setdefault(name, message.type))
            if is_nothing(message):
                continue
            if message.type == pb.Value.SCALAR:
                try:
                    milli = to_milli(message.name, message.scalar.value)
                except InvalidResources as error:
                    raise error.under(field) from None
                if name in scalars and reservation_keys.is_volume(name):
                    reason = "appears twice; a volume cannot be split"
                    raise InvalidResources(f"{where}.disk", name, reason)
                scalars[name] = milli = scalars.get(name, 0) + milli
                if milli > MAX_SCALAR * MILLI:
                    raise InvalidResources(
                        where, milli_text(milli), f"must be at most {MAX_SCALAR} in total"
                    )
            elif message.type == pb.Value.RANGES:
                pairs = spans.setdefault(name, [])
                pairs.extend((item.begin, item.end) for item in message.ranges.range)
            elif message.type == pb.Value.SET:
                sets.setdefault(name, []).extend(message.set.item)
            else:
                raise InvalidResources(where, message.type, "must be a scalar, ranges or a set")
        return cls(
            scalars,
            {
                name: checked_ranges(_field_path(field, name), pairs)
                for name, pairs in spans.items()
            },
            {name: checked_set(_field_path(field, name), items) for name, items in sets.items()},
        )

    def to_proto(self) -> tuple[pb.Resource, ...]:
        """Return protobuf `Resource` messages. They are cached, so do not modify them."""
        if self._proto is None:
            self._proto = tuple(self._messages())
        return self._proto

    def _messages(self) -> Iterable[pb.Resource]:
        for name, milli in self.scalars.items():
            yield _message(name, pb.Value.SCALAR, scalar=pb.Value.Scalar(value=milli / MILLI))
        for name, spans in self.ranges.items():
            pairs = [pb.Value.Range(begin=b, end=e) for b, e in spans]
            yield _message(name, pb.Value.RANGES, ranges=pb.Value.Ranges(range=pairs))
        for name, items in self.sets.items():
            yield _message(name, pb.Value.SET, set=pb.Value.Set(item=sorted(items)))

    # --- Access ----------------------------------------------------------------------------------

    def __bool__(self) -> bool:
        return bool(self.scalars or self.ranges or self.sets)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Resources):
            return NotImplemented
        return (
            self.scalars == other.scalars
            and self.ranges == other.ranges
            and self.sets == other.sets
        )

    def __hash__(self) -> int:
        if not self.ranges and not self.sets:
            return hash(frozenset(self.scalars.items()))
        return hash(
            (
                frozenset(self.scalars.items()),
                frozenset(self.ranges.items()),
                frozenset(self.sets.items()),
            )
        )

    def scalar(self, name: str) -> float:
        """Return a scalar in its natural unit (cores or MB), or 0.0 if it is absent."""
        return self.scalars.get(name, 0) / MILLI

    def names(self) -> list[str]:
        """Return the keys of all scalars, ranges and sets."""
        return [*self.scalars, *self.ranges, *self.sets]

    # --- Reservations ----------------------------------------------------------------------------

    @property
    def has_reserved(self) -> bool:
        """Whether any resource is reserved."""
        if self._plain is False:
            return False
        # Hot path: the substring test avoids a call per name.
        for name in (*self.scalars, *self.ranges, *self.sets):
            if ")" in name and reservation_keys.is_reserved(name):
                return True
        self._plain = False
        return False

    @property
    def has_volumes(self) -> bool:
        """Whether any resource is a persistent volume."""
        for name in self.scalars:
            if ")" in name and reservation_keys.is_volume(name):
                return True
        return False

    @property
    def plain(self) -> Resources:
        """The same quantities with all reservations removed, or `self` if there are none."""
        if self._plain is False:
            return self
        if self._plain is None:
            if not self.has_reserved:
                return self
            self._plain = self.renamed(reservation_keys.plain_name)
        return self._plain

    def renamed(self, name_of: Callable[[str], str]) -> Resources:
        """Return a copy with each key mapped through `name_of`.

        Where keys collide, scalars are summed and ranges and sets are merged.
        """
        scalars: dict[str, int] = {}
        for key, milli in self.scalars.items():
            name = name_of(key)
            scalars[name] = scalars.get(name, 0) + milli
        spans: dict[str, Ranges] = {}
        for key, ranges in self.ranges.items():
            name = name_of(key)
            spans[name] = rng.union(spans.get(name, ()), ranges)
        sets: dict[str, frozenset[str]] = {}
        for key, items in self.sets.items():
            name = name_of(key)
            sets[name] = sets.get(name, frozenset()) | items
        return Resources(scalars, spans, sets)

    def only(self, wanted: Callable[[str], bool]) -> Resources:
        """Return the resources whose key satisfies the predicate `wanted`."""
        return Resources(
            {name: milli for name, milli in self.scalars.items() if wanted(name)},
            {name: spans for name, spans in self.ranges.items() if wanted(name)},
            {name: items for name, items in self.sets.items() if wanted(name)},
        )

    def select(self, names: Collection[str]) -> Resources:
        """Return the amounts with these names, without scanning the others."""
        return Resources(
            {name: self.scalars[name] for name in names if name in self.scalars},
            {name: self.ranges[name] for name in names if name in self.ranges},
            {name: self.sets[name] for name in names if name in self.sets},
        )

    @property
    def unreserved(self) -> Resources:
        """The unreserved part, or `self` if nothing is reserved."""
        if not self.has_reserved:
            return self
        return self.only(lambda name: not reservation_keys.is_reserved(name))

    def require_unreserved(self, field: str) -> Resources:
        """Return `self`, or raise InvalidResources naming `field` if anything is reserved."""
        if self.has_reserved:
            name = next(filter(reservation_keys.is_reserved, self.names()))
            reason = "reserved resources are not allowed here"
            raise InvalidResources(_field_path(field, name), reservation_keys.role_of(name), reason)
        return self

    # ---- Comparing ------------------------------------------------------

    def contains(self, other: Resources) -> bool:
        """Return whether `other` fits in these resources. Volumes must match in size exactly."""
        mine = self.scalars
        for name, milli in other.scalars.items():
            if mine.get(name, 0) < milli:
                return False
            if ")" in name and reservation_keys.is_volume(name) and mine.get(name) != milli:
                return False
        for name, spans in other.ranges.items():
            if not rng.contains(self.ranges.get(name, ()), spans):
                return False
        for name, items in other.sets.items():
            if not items <= self.sets.get(name, frozenset()):
                return False
        return True

    def shortfalls(self, wanted: Resources) -> list[tuple[str, str, str]]:
        """Return (key, requested, available) strings for each resource that does not fit."""
        result: list[tuple[str, str, str]] = []
        for name, milli in wanted.scalars.items():
            available = self.scalars.get(name, 0)
            if available < milli or (available > milli and reservation_keys.is_volume(name)):
                result.append((name, milli_text(milli), milli_text(available)))
        for name, spans in wanted.ranges.items():
            mine = self.ranges.get(name, ())
            if not rng.contains(mine, spans):
                result.append((name, rng.text(spans), rng.text(mine)))
        for name, items in wanted.sets.items():
            have = self.sets.get(name, frozenset())
            if not items <= have:
                result.append((name, set_text(items), set_text(have)))
        return result

    def pick(self, name: str, how_many: int) -> tuple[int, ...]:
        """Return the lowest `how_many` values of the range resource `name`, such as "ports".

        The values are not removed; subtract them before picking again. Raises InsufficientResources
        if there are too few. Ports below 1024 are picked only if the others do not suffice.
        """
        spans = self.ranges.get(name, ())
        if rng.count(spans) < how_many:
            raise InsufficientResources(
                f"{how_many} {name} requested, {rng.count(spans)} available",
                name=name,
                wanted=how_many,
                available=rng.count(spans),
            )
        numbers = rng.numbers(
            dynamic_ports.preferred(spans, how_many) if name == "ports" else spans
        )
        return tuple(next(numbers) for _ in range(how_many))

    # ---- Arithmetic -----------------------------------------------------

    def __add__(self, other: Resources) -> Resources:
        """Return the sum. Raises InvalidResources if ranges or sets overlap."""
        try:
            key = self._serial, other._serial
        except AttributeError:  # unpickled
            return self._plus(other)
        found = _sums.get(key)
        return _remember(_sums, key, self._plus(other)) if found is None else found

    def __sub__(self, other: Resources) -> Resources:
        """Return the difference. Raises InsufficientResources unless `contains(other)`."""
        try:
            key = self._serial, other._serial
        except AttributeError:  # unpickled
            return self._minus(other)
        found = _differences.get(key)
        return _remember(_differences, key, self._minus(other)) if found is None else found

    def _plus(self, other: Resources) -> Resources:
        if not other:
            return self
        if not self:
            return other
        scalars = dict(self.scalars)
        for name, milli in other.scalars.items():
            scalars[name] = scalars.get(name, 0) + milli
        spans = self.ranges
        if other.ranges:
            spans = dict(spans)
            for name, extra in other.ranges.items():
                if name in spans and rng.intersects(spans[name], extra):
                    raise InvalidResources(
                        name, rng.text(extra), f"overlaps {rng.text(spans[name])}"
                    )
                spans[name] = rng.union(spans.get(name, ()), extra)
        sets = self.sets
        if other.sets:
            sets = dict(sets)
            for name, items in other.sets.items():
                if sets.get(name, frozenset()) & items:
                    raise InvalidResources(name, set_text(items), "overlaps the existing items")
                sets[name] = sets.get(name, frozenset()) | items
        return Resources(scalars, spans, sets)

    def _minus(self, other: Resources) -> Resources:
        if not other:
            return self
        if not self.contains(other):
            name, wanted, available = self.shortfalls(other)[0]
            raise InsufficientResources(
                f"{name}: {wanted} requested, {available} available",
                name=name,
                wanted=wanted,
                available=available,
            )
        scalars = dict(self.scalars)
        for name, milli in other.scalars.items():
            if scalars[name] == milli:
                del scalars[name]
            else:
                scalars[name] -= milli
        spans = self.ranges
        if other.ranges:
            spans = {n: rng.difference(s, other.ranges.get(n, ())) for n, s in spans.items()}
            spans = {n: s for n, s in spans.items() if s}
        sets = self.sets
        if other.sets:
            sets = {n: items - other.sets.get(n, frozenset()) for n, items in sets.items()}
            sets = {n: items for n, items in sets.items() if items}
        return Resources(scalars, spans, sets)

    # ---- Text -----------------------------------------------------------

    def __str__(self) -> str:
        parts = [f"{name}:{milli_text(milli)}" for name, milli in self.scalars.items()]
        parts += [f"{name}:{rng.text(spans)}" for name, spans in self.ranges.items()]
        parts += [f"{name}:{set_text(items)}" for name, items in self.sets.items()]
        return ";".join(parts)

    def __repr__(self) -> str:
        return f"Resources({str(self)!r})"

    def to_json(self) -> dict[str, float | str]:
        """Return a dict such as `{"cpus": 0.5, "mem": 64.0, "ports": "[31000-31005]"}`."""
        result: dict[str, float | str] = {n: m / MILLI for n, m in self.scalars.items()}
        result.update({name: rng.text(spans) for name, spans in self.ranges.items()})
        result.update({name: set_text(items) for name, items in self.sets.items()})
        return result


# Values from protobuf messages, and their sums and differences, are interned. A large cluster has
# few distinct amounts, so its agents share a few objects and most arithmetic becomes a lookup.
_MAX_INTERNED: Final = 4096
_MAX_INTERNED_PARTS: Final = 16
_serials: Final = itertools.count(1)
_by_value: Final[dict[tuple[object, ...], Resources]] = {}
_sums: Final[dict[tuple[int, int], Resources]] = {}
_differences: Final[dict[tuple[int, int], Resources]] = {}


def _interned(value: Resources) -> Resources:
    """Return the shared object that equals a new `value`, unless the value is large."""
    scalars, ranges, sets = value.scalars, value.ranges, value.sets
    parts = len(scalars) + sum(map(len, ranges.values())) + sum(map(len, sets.values()))
    if parts > _MAX_INTERNED_PARTS or type(value) is not Resources:
        return value
    if not parts:
        return EMPTY
    # The order of names is part of the key, because text and messages show it.
    key = (*scalars.items(), *ranges.items(), *sets.items())
    known = _by_value.get(key)
    if known is None:
        if len(_by_value) >= _MAX_INTERNED:
            _by_value.clear()
        value._serial = next(_serials)
        known = _by_value[key] = value
    return known


def _remember(
    results: dict[tuple[int, int], Resources], operands: tuple[int, int], result: Resources
) -> Resources:
    """Intern and cache the result of an operation if both operands are interned."""
    if 0 in operands:
        return result
    if not result._serial:
        result = _interned(result)
    if result._serial:
        if len(results) >= _MAX_INTERNED:
            results.clear()
        results[operands] = result
    return result


EMPTY: Final = Resources()
EMPTY._serial = next(_serials)

# Cache for `from_proto`: most tasks of a framework request identical resources.
_CACHE_MAX_ENTRIES: Final = 1024
_CACHE_MAX_KEY_BYTES: Final = 256
_proto_cache: Final[dict[tuple[bytes, ...], Resources]] = {}


def is_nothing(message: pb.Resource) -> bool:
    """Return whether a `Resource` is explicitly empty, or a scalar that rounds to zero."""
    if message.type == pb.Value.SCALAR:
        return message.HasField("scalar") and 0 <= message.scalar.value * MILLI < 0.5
    if message.type == pb.Value.RANGES:
        return message.HasField("ranges") and not message.ranges.range
    return message.type == pb.Value.SET and message.HasField("set") and not message.set.item


def total(bundles: Iterable[Resources]) -> Resources:
    """Return the sum of `bundles`. Raises InvalidResources if ranges or sets overlap."""
    result = EMPTY
    scalars: dict[str, int] = {}
    for bundle in bundles:
        # The first bundle is not copied, because it is usually the only one.
        if result is EMPTY:
            result = bundle
        elif bundle.ranges or bundle.sets:
            result = result + bundle
        else:
            for name, milli in bundle.scalars.items():
                scalars[name] = scalars.get(name, 0) + milli
    return result + Resources(scalars) if scalars else result


def _check_same_type(where: str, message: pb.Resource, known: pb.Value.Type.ValueType) -> None:
    if message.type != known:
        raise InvalidResources(
            where, name_of(pb.Value.Type, message.type), "is given with two types"
        )


def _field_path(field: str, key: str) -> str:
    return f"{field}.{reservation_keys.plain_name(key)}"


def _message(
    key: str,
    kind: pb.Value.Type.ValueType,
    *,
    scalar: pb.Value.Scalar | None = None,
    ranges: pb.Value.Ranges | None = None,
    set: pb.Value.Set | None = None,
) -> pb.Resource:
    name = reservation_keys.plain_name(key)
    message = pb.Resource(name=name, type=kind, scalar=scalar, ranges=ranges, set=set)
    if name is not key:
        reservation_keys.mark(message, key)
    return message


__all__ = [
    "EMPTY",
    "MAX_SCALAR",
    "MILLI",
    "WHOLE_ONLY",
    "Resources",
    "checked_ranges",
    "is_nothing",
    "milli_text",
    "to_milli",
    "total",
]
