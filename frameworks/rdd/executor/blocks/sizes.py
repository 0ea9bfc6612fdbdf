"""Estimates of memory use by sampling. Shared objects are counted once per reference."""

from __future__ import annotations

import itertools
import random
import sys
from collections.abc import Iterable, Sequence
from typing import Any, Final

_ITEM_SAMPLES: Final = 8
_DEPTH: Final = 6
_ATOMS: Final = frozenset({int, float, complex, bool, type(None), str, bytes, bytearray})
_SAMPLE: Final = 48
_MAX_STEP: Final = 4096


def size_of(value: Any, depth: int = _DEPTH) -> int:
    """Estimate the size in bytes of `value` and the objects it references."""
    kind = type(value)
    try:
        own = sys.getsizeof(value)
    except Exception:
        # A user-defined __sizeof__ raised.
        own = 64
    if kind in _ATOMS or depth == 0:
        return own
    if isinstance(value, (list, tuple)):
        return own + _estimate_items(_sample_evenly(value), len(value), depth)
    if isinstance(value, dict):
        return own + _estimate_items(_first_items(value.items()), len(value), depth)
    if isinstance(value, (set, frozenset)):
        return own + _estimate_items(_first_items(value), len(value), depth)
    # getsizeof omits the base of a numpy view, which the view may be keeping alive.
    own = max(own, _number(getattr(value, "nbytes", 0)))
    entries = getattr(value, "__dict__", None)
    return own + (size_of(entries, depth - 1) if type(entries) is dict else 0)


def _number(value: Any) -> int:
    return value if isinstance(value, int) else 0


def _estimate_items(sample: list[Any], count: int, depth: int) -> int:
    if not sample:
        return 0
    return sum(size_of(each, depth - 1) for each in sample) * count // len(sample)


def _sample_evenly(values: Sequence[Any]) -> list[Any]:
    if len(values) <= _ITEM_SAMPLES:
        return list(values)
    step = len(values) // _ITEM_SAMPLES
    return [values[index * step] for index in range(_ITEM_SAMPLES)]


def _first_items(values: Iterable[Any]) -> list[Any]:
    return list(itertools.islice(values, _ITEM_SAMPLES))


class DictMeter:
    """Estimates the size of a dict whose key count and values both grow.

    The largest recently updated entries are measured individually, which covers hot keys. A sample
    of new keys represents all other entries.
    """

    def __init__(self, limit_bytes: int, seed: int = 0) -> None:
        self._limit = limit_bytes
        self._random = random.Random(seed)
        self.reset()

    def reset(self) -> None:
        """Reset the estimate after the dict was emptied."""
        self._big: dict[Any, int] = {}  # key -> last measured size
        self._fresh: list[Any] = []
        self._records = 0
        self._due = 1
        self._last = (0, 0)  # records, bytes
        self.size_bytes = 0
        self.step = 1

    def exceeds_limit(self, entries: dict[Any, Any], key: Any) -> bool:
        """Return whether the dict exceeds the limit. Call every `step` records with the last
        key.
        """
        self._records += self.step
        if key not in self._big:
            self._note(key, _entry_size(entries, key))
        fresh = next(reversed(entries))
        if len(self._fresh) < _SAMPLE:
            self._fresh.append(fresh)
        else:
            self._fresh[self._random.randrange(_SAMPLE)] = fresh
        if self._records >= self._due:
            self._measure(entries)
        self.step = max(1, min(2 * self.step, self._due - self._records, _MAX_STEP))
        return self.size_bytes > self._limit

    def _note(self, key: Any, size: int) -> None:
        if len(self._big) >= _SAMPLE:
            smallest = min(self._big, key=self._big.__getitem__)
            if self._big[smallest] >= size:
                return
            del self._big[smallest]
        self._big[key] = size

    def _measure(self, entries: dict[Any, Any]) -> None:
        for key in self._big:
            self._big[key] = _entry_size(entries, key)
        # Assume that no other entry is larger than the smallest tracked one.
        limit = min(self._big.values())
        mean = sum(min(_entry_size(entries, key), limit) for key in self._fresh) / len(self._fresh)
        rest = (len(entries) - len(self._big)) * mean
        size = int(sum(self._big.values()) + rest) + sys.getsizeof(entries)
        records, before = self._last
        growth = max(size - before, 1) / max(self._records - records, 1)
        self._last = (self._records, size)
        self.size_bytes = size
        # Measure again well before the limit is reached, but back off once it is exceeded.
        headroom = (self._limit - size) / 4 / growth if size < self._limit else self._records / 8
        self._due = self._records + max(1, int(headroom))


def _entry_size(entries: dict[Any, Any], key: Any) -> int:
    return size_of(key) + size_of(entries[key])


class ListMeter:
    """Estimates the size of a growing list of records."""

    def __init__(self, limit_bytes: int) -> None:
        self._limit = limit_bytes
        self.reset()

    def reset(self) -> None:
        self.size_bytes = 0
        self._records = 0
        self.step = 1

    @property
    def record_bytes(self) -> int:
        """The mean record size."""
        return max(1, self.size_bytes // max(1, self._records))

    def exceeds_limit(self, record: Any, records: int) -> bool:
        """Count `records` more records like `record`; return whether the limit is exceeded."""
        self._records += records
        # 8 bytes for the list's pointer.
        self.size_bytes += (size_of(record) + 8) * records
        headroom = max(self._limit - self.size_bytes, 0)
        self.step = max(1, min(2 * self.step, headroom // 4 // self.record_bytes, _MAX_STEP))
        return self.size_bytes > self._limit
