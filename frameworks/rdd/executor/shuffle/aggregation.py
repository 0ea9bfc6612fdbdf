"""External aggregation and sorting, for data larger than memory."""

from __future__ import annotations

import heapq
import itertools
import operator
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

from frameworks.rdd.compute.hashing import canonical_key
from frameworks.rdd.compute.lineage import Aggregator, Ordering
from frameworks.rdd.executor.blocks.sizes import DictMeter, ListMeter
from frameworks.rdd.executor.shuffle import chunks
from frameworks.rdd.executor.shuffle.spills import SpillFile

Pair = tuple[Any, Any]
Merge = Callable[[Any, Any], Any]
# Called with the bytes of each spill.
Spilled = Callable[[int], None]

_FAN_OUT: Final = 16
# A bucket that is still too large at this depth has very few keys, so the limit is ignored.
_MAX_DEPTH: Final = 4
_MERGE_FACTOR: Final = 64
_MIX: Final = 0x9E37_79B9_7F4A_7C15
_WORD: Final = 0xFFFF_FFFF_FFFF_FFFF
# Key types that cannot contain NaN.
_PLAIN: Final = frozenset({str, int, bool, bytes, type(None)})


class Combiner:
    """An in-memory map from key to combined value, with an estimated size."""

    def __init__(
        self,
        create: Callable[[Any], Any],
        merge: Merge,
        limit_bytes: int,
        seen: Callable[[int], None] | None = None,
    ) -> None:
        """Create an empty map. `seen` is called with the number of pairs in each batch."""
        self._seen = seen
        self._create = create
        self._merge = merge
        self._meter = DictMeter(limit_bytes)
        self.entries: dict[Any, Any] = {}

    @property
    def record_bytes(self) -> int:
        """The estimated size of one entry."""
        return self._meter.size_bytes // max(1, len(self.entries))

    def add(self, pairs: Iterable[Pair]) -> Iterator[None]:
        """Combine `pairs`, yielding when over the limit so that the caller can spill and
        `clear`.
        """
        iterator = iter(pairs)
        while group := list(itertools.islice(iterator, self._meter.step)):
            self._take(group)
            if self._seen is not None:
                self._seen(len(group))
            if self._meter.exceeds_limit(self.entries, _key(group[-1])) and len(self.entries) > 1:
                yield

    def clear(self) -> None:
        self.entries = {}
        self._meter.reset()

    def _take(self, pairs: list[Pair]) -> None:
        entries, create, merge = self.entries, self._create, self._merge
        if not _PLAIN.issuperset({type(key) for key, _ in pairs}):
            pairs = [(canonical_key(key), value) for key, value in pairs]
        for key, value in pairs:
            if key in entries:
                entries[key] = merge(entries[key], value)
            else:
                entries[key] = create(value)


def _key(pair: Pair) -> Any:
    key, _ = pair
    return canonical_key(key)


def combine(
    batches: Iterable[list[Pair]],
    aggregator: Aggregator,
    limit_bytes: int,
    scratch: Path,
    spilled: Spilled,
    *,
    of_combiners: bool,
    depth: int = 0,
) -> Iterator[Pair]:
    """Combine values by key and yield each key once.

    `of_combiners` means that the inputs are already partial results. Data beyond `limit_bytes` is
    spilled to hash buckets, which are combined recursively.
    """
    combiner = Combiner(
        _identity if of_combiners else aggregator.create,
        aggregator.merge_combiners if of_combiners else aggregator.merge_value,
        limit_bytes if depth < _MAX_DEPTH else sys.maxsize,
    )
    parts: _SpillBuckets | None = None
    for batch in batches:
        for _ in combiner.add(batch):
            parts = parts or _SpillBuckets(scratch, depth)
            spilled(parts.add(combiner))
    if parts is None:
        yield from combiner.entries.items()
        return
    spilled(parts.add(combiner))
    try:
        for part in parts.each():
            yield from combine(
                part,
                aggregator,
                limit_bytes,
                scratch,
                spilled,
                of_combiners=True,
                depth=depth + 1,
            )
    finally:
        parts.close()


def _identity(value: Any) -> Any:
    return value


class _SpillBuckets:
    """Partial results spilled to disk, bucketed by key hash."""

    def __init__(self, scratch: Path, depth: int) -> None:
        self._file = SpillFile(scratch)
        self._depth = depth
        self._places: list[list[tuple[int, int]]] = [[] for _ in range(_FAN_OUT)]

    def add(self, combiner: Combiner) -> int:
        """Spill and clear `combiner`; return the number of bytes written."""
        parts: list[list[Pair]] = [[] for _ in range(_FAN_OUT)]
        shift = 60 - 4 * self._depth
        for pair in combiner.entries.items():
            # The built-in hash is enough, because spills stay within this process.
            parts[(hash(pair[0]) * _MIX & _WORD) >> shift & (_FAN_OUT - 1)].append(pair)
        before = self._file.size
        for part, places in zip(parts, self._places, strict=True):
            for group in chunks.batch_records(part, combiner.record_bytes):
                places.append(self._file.add(chunks.encode(group)))
        combiner.clear()
        return self._file.size - before

    def each(self) -> Iterator[Iterator[list[Pair]]]:
        for places in self._places:
            if places:
                yield self._file.records(places)

    def close(self) -> None:
        self._file.close()


def _key_of_first(key_function: Callable[[Any], Any], pair: Pair) -> Any:
    return key_function(pair[0])


def external_sort(
    batches: Iterable[list[Pair]],
    ordering: Ordering,
    limit_bytes: int,
    scratch: Path,
    spilled: Spilled,
) -> Iterator[Pair]:
    """Sort pairs stably by key, spilling sorted runs when they exceed `limit_bytes`."""
    key: Callable[[Pair], Any] = operator.itemgetter(0)
    if (key_function := ordering.key) is not None:
        key = partial(_key_of_first, key_function)
    reverse = not ordering.ascending
    entries: list[Pair] = []
    file: SpillFile | None = None
    runs: list[list[tuple[int, int]]] = []
    meter = ListMeter(limit_bytes)
    for batch in batches:
        iterator = iter(batch)
        while group := list(itertools.islice(iterator, meter.step)):
            entries.extend(group)
            if meter.exceeds_limit(group[-1], len(group)) and len(entries) > 1:
                entries.sort(key=key, reverse=reverse)
                file = file or SpillFile(scratch)
                before = file.size
                # The merge holds one chunk of each run in memory.
                cut = chunks.batch_records(
                    entries, meter.record_bytes, limit_bytes // _MERGE_FACTOR
                )
                runs.append([file.add(chunks.encode(part)) for part in cut])
                spilled(file.size - before)
                entries = []
                meter.reset()
    entries.sort(key=key, reverse=reverse)
    if file is None:
        yield from entries
        return
    try:
        flat = [itertools.chain.from_iterable(file.records(run)) for run in runs]
        yield from heapq.merge(*flat, entries, key=key, reverse=reverse)
    finally:
        file.close()
