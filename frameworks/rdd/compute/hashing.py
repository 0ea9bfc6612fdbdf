"""Key hashes that are identical in every process, regardless of PYTHONHASHSEED.

Equal keys such as 1, 1.0, True, Decimal(1) and numpy.int64(1) have equal hashes, as do all NaN and
NaT values. The built-in `hash` is used only for numbers, where it is deterministic.
"""

from __future__ import annotations

import copy
import datetime
import math
import numbers
import operator
from collections.abc import Callable, Sequence
from dataclasses import fields, is_dataclass
from enum import Enum, Flag
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any
from uuid import UUID
from weakref import WeakValueDictionary
from zlib import crc32

from frameworks.rdd.errors import Unstable
from mesos_py.errors import shown

_MASK = 0x7FFF_FFFF_FFFF_FFFF
_WORD = 0xFFFF_FFFF_FFFF_FFFF
_FIRST = 0xBF58_476D_1CE4_E5B9
_SECOND = 0x94D0_49BB_1331_11EB
_NAN = 0x7FF8
_TEXT, _BYTES, _TUPLE, _SET = 0x5D1F, 0xB17E, 0x345678, 0x05E7
_PLAIN = frozenset({str, int, bool, bytes, type(None)})
NAN = math.nan


def portable_hash(key: Any) -> int:
    """Return a process-independent hash of `key` as a signed 64-bit integer.

    Raises Unstable for unhashable keys (lists, dicts, sets, numpy arrays) and for objects hashed by
    identity.
    """
    kind = type(key)
    if kind is str:
        return _hash_string(key)
    if kind is int or kind is bool:
        return hash(key)
    if key is None:
        return 0
    if kind is tuple:
        return _hash_sequence(key)
    if kind is bytes:
        return _mix(crc32(key), _BYTES)
    if kind is float:
        return hash(key) if key == key else _NAN  # noqa: PLR0124
    return _hash_object(key)


def hash_partitions(keys: Sequence[Any], partitions: int) -> list[int]:
    """Return `portable_hash(key) % partitions` for each key, with fast paths for str and int."""
    kinds = set(map(type, keys))
    if kinds == {str}:
        try:
            return [(crc32(key.encode()) ^ _TEXT) % partitions for key in keys]
        except UnicodeEncodeError:
            pass
    if kinds <= {int, bool}:
        return [hash(key) % partitions for key in keys]
    return [portable_hash(key) % partitions for key in keys]


def canonical_key(key: Any) -> Any:
    """Replace each NaN or NaT in `key` with a canonical object, so that dicts group them.

    NaN is not equal to itself, so a dict matches it only by identity. Handles Python, numpy and
    decimal values, also inside tuples, named tuples, frozensets and dataclasses.

    Raises Unstable if the key is unhashable.
    """
    kind = type(key)
    if kind in _PLAIN:
        return key
    if isinstance(key, float):
        return key if key == key else NAN  # noqa: PLR0124
    try:
        hash(key)
    except TypeError, ValueError:
        raise _unstable(key) from None
    if kind is tuple:
        return key if _PLAIN.issuperset(map(type, key)) else tuple(map(canonical_key, key))
    if _is_numpy_time(key):
        return key if key == key else _NATS.setdefault(kind, key)  # noqa: PLR0124
    if isinstance(key, numbers.Number):
        return key if key == key else NAN  # noqa: PLR0124
    if isinstance(key, tuple) and hasattr(kind, "_make"):
        return _canonical_container(key, kind._make)
    if kind is frozenset:
        return _canonical_container(key, frozenset)
    if is_dataclass(key) and not isinstance(key, type):
        return _canonical_dataclass(key)
    return key


# The canonical NaT of each type: the first one seen.
_NATS: dict[type, Any] = {}
# The canonical instance of each dataclass key with a NaN or NaT field, by type and field values.
_NAN_KEYS: WeakValueDictionary[tuple[Any, ...], Any] = WeakValueDictionary()
_SLOTTED_NAN_KEYS: dict[tuple[Any, ...], Any] = {}


def _canonical_container(key: Any, make: Callable[[Any], Any]) -> Any:
    parts = list(map(canonical_key, key))
    return key if all(map(operator.is_, key, parts, strict=False)) else make(parts)


def _canonical_dataclass(key: Any) -> Any:
    """Canonicalize the NaNs in a dataclass key, copying it if a field changes."""
    result, values = key, []
    for name in (each.name for each in fields(key) if each.compare):
        value = getattr(key, name)
        if (one := canonical_key(value)) is not value:
            if result is key:
                result = copy.copy(key)
            object.__setattr__(result, name, one)
        values.append(one)
    if all(each == each for each in values):  # noqa: PLR0124
        return result
    # A dataclass with a NaN field equals only itself, even with the same NaN.
    instances = _NAN_KEYS if hasattr(result, "__weakref__") else _SLOTTED_NAN_KEYS
    return instances.setdefault((type(key), *values), result)


def _mix(value: int, salt: int) -> int:
    """Spread a 32-bit value over 63 bits, like the splitmix64 finalizer."""
    value = (value ^ (salt << 20)) * _FIRST & _WORD
    return (value ^ value >> 27) * _SECOND >> 1 & _MASK


def _hash_sequence(key: Any) -> int:
    total = _TUPLE
    for each in key:
        total = (total ^ portable_hash(each)) * 1_000_003 & _MASK
    return total ^ len(key)


def _hash_string(text: str) -> int:
    """Hash a string with CRC-32, which distributes evenly for any partition count."""
    try:
        return crc32(text.encode()) ^ _TEXT
    except UnicodeEncodeError:  # a lone surrogate
        return crc32(text.encode("utf-8", "surrogatepass")) ^ _TEXT


def _hash_object(key: Any) -> int:
    """Hash a key of a type that has no fast path."""
    kind = type(key)
    if isinstance(key, Enum):
        # Mixed-in enums equal their values; other members equal only themselves.
        if issubclass(kind, int | str | float | Flag):
            return portable_hash(key.value)
        return portable_hash((kind.__qualname__, key.name))
    if _is_numpy_time(key):
        return _hash_numpy_time(key)
    if isinstance(key, numbers.Number):
        return _hash_number(key)
    for types, hasher in _HASHERS:
        if isinstance(key, types):
            return hasher(key)
    if is_dataclass(key) and _is_generated(kind, "__eq__") and kind.__hash__ not in _NO_HASHES:
        named = (f for f in fields(key) if (f.compare if f.hash is None else f.hash))
        return _hash_sequence([getattr(key, each.name) for each in named])
    if kind.__module__ == "numpy" and hasattr(key, "dtype") and key.dtype.kind == "b":
        return int(key)
    raise _unstable(key)


_NO_HASHES: tuple[Any, ...] = (None, object.__hash__)


def _is_generated(kind: type, method: str) -> bool:
    """Return whether `method` was generated by `dataclass`."""
    code = getattr(getattr(kind, method, None), "__code__", None)
    return getattr(code, "co_qualname", "").startswith("__create_fn__")


def _hash_number(key: Any) -> int:
    try:
        return hash(key) if key == key else _NAN  # noqa: PLR0124
    except ArithmeticError, TypeError:  # a signalling NaN
        raise _unstable(key) from None


def _is_numpy_time(key: Any) -> bool:
    """Return whether `key` is a numpy datetime64 or timedelta64."""
    kind = type(key)
    return kind.__module__ == "numpy" and kind.__name__ in ("datetime64", "timedelta64")


def _hash_numpy_time(key: Any) -> int:
    """Hash a numpy time value consistently across units and with the `datetime` types."""
    if key != key:  # noqa: PLR0124
        return _NAN
    unit = key.dtype.str[3:]
    if unit == "" and key.dtype.kind == "m":
        raise _unstable(key)
    if unit in ("[Y]", "[M]") and key.dtype.kind == "m":
        # Years and months cannot be converted to seconds.
        return int(key.astype("m8[M]").astype("int64"))
    plain = key.astype(f"{key.dtype.kind}8[us]").item()
    return hash(plain) if isinstance(plain, int) else portable_hash(plain)


def _hash_datetime(key: datetime.datetime) -> int:
    offset = key.utcoffset()
    instant = key.replace(tzinfo=None, fold=0)
    if offset is not None:
        # The same instant must hash equally in every time zone.
        instant -= offset
    return _hash_string(f"{instant.isoformat()} {offset is None}")


def _hash_time(key: datetime.time) -> int:
    offset = key.utcoffset()
    instant = datetime.timedelta(
        hours=key.hour, minutes=key.minute, seconds=key.second, microseconds=key.microsecond
    )
    return _hash_timedelta(instant - (offset or datetime.timedelta()))


def _hash_timedelta(key: datetime.timedelta) -> int:
    return _hash_sequence((key.days, key.seconds, key.microseconds))


def _hash_range(key: range) -> int:
    return _hash_sequence((len(key), key[0], key[-1]) if key else (0,))


# Order matters: datetime is a subclass of date.
_HASHERS: tuple[tuple[Any, Callable[[Any], int]], ...] = (
    (str, lambda key: _hash_string(str(key))),
    (bytes | memoryview, lambda key: _mix(crc32(key), _BYTES)),
    (tuple, _hash_sequence),
    (
        frozenset,
        lambda key: _mix(sum(portable_hash(each) & 0xFFFF_FFFF for each in key), _SET),
    ),
    (datetime.datetime, _hash_datetime),
    (datetime.date, lambda key: _hash_string(key.isoformat())),
    (datetime.time, _hash_time),
    (datetime.timedelta, _hash_timedelta),
    (datetime.tzinfo, lambda key: _hash_string(str(key))),
    (range, _hash_range),
    (type, lambda key: _hash_string(f"{key.__module__}.{key.__qualname__}")),
    (
        PurePath | UUID | IPv4Address | IPv6Address | IPv4Network | IPv6Network,
        lambda key: _hash_string(str(key)),
    ),
)


def _unstable(key: Any) -> Unstable:
    kind = f"{type(key).__module__}.{type(key).__qualname__}"
    try:
        hash(key)
    except TypeError, ValueError:
        why = "it cannot be hashed; use a tuple or a frozenset"
    else:
        why = (
            "its hash is not the same in every process; use strings, numbers, tuples, "
            "frozensets, enums or frozen dataclasses"
        )
    return Unstable(f"key {shown(key)} of type {kind}: {why}", key=shown(key), kind=kind)
