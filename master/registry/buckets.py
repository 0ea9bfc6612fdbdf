"""Partition registry records into key-range buckets, each stored as one ZooKeeper node.

A node per record would mean tens of thousands of reads per failover, and a single node would exceed
the size limit and be rewritten on every change. Buckets are split in half when they grow and
removed when empty, so a change writes a few kilobytes at any cluster size. Agents that register
together have adjacent IDs, so a burst of registrations touches few buckets.

This module performs no I/O.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import zstandard
from google.protobuf.message import DecodeError

from master.registry.base import Operation, coalesce, size_of
from mesos_py.errors import InvalidValue, TooLarge, shown
from mesos_py.v1 import registry_pb2

# Maximum bytes per transaction. ZooKeeper disconnects clients that send more than 1 MB.
MAX_TRANSACTION: Final = 768 * 1024
# Compressed size above which a bucket is split; about a hundred fit in a transaction. Records of
# similar agents compress tenfold.
SPLIT_BYTES: Final = 8 * 1024
# Allowance for the path and framing of each transaction step.
_STEP_BYTES: Final = 256
# Fast rather than small: higher levels gain next to nothing on these records.
_LEVEL: Final = 1


@dataclass(frozen=True, slots=True)
class Bucket:
    """The records of one node and their compressed size."""

    # Inclusive lower key bound; "" for the first bucket.
    begin: str
    records: Mapping[str, bytes]
    size: int


@dataclass(frozen=True, slots=True)
class Plan:
    """The nodes that one transaction creates, replaces and removes."""

    created: Mapping[str, bytes]
    replaced: Mapping[str, bytes]
    removed: frozenset[str]
    # New contents of the changed buckets.
    buckets: Mapping[str, Bucket]

    @property
    def size(self) -> int:
        data = (*self.created.values(), *self.replaced.values())
        return sum(map(len, data)) + _STEP_BYTES * (len(data) + len(self.removed))


class Buckets:
    """An in-memory mirror of the stored buckets, used to plan transactions."""

    def __init__(self, buckets: Mapping[str, Bucket] | None = None) -> None:
        self._buckets = dict(buckets or {})
        self._reindex()

    def _reindex(self) -> None:
        self._names = sorted(self._buckets, key=lambda name: self._buckets[name].begin)
        self._begins = [self._buckets[name].begin for name in self._names]

    def __len__(self) -> int:
        return len(self._buckets)

    def __contains__(self, key: str) -> bool:
        return bool(self._names) and key in self._buckets[self._name_of(key)].records

    @property
    def sizes(self) -> dict[str, int]:
        """The compressed size of each node, in bytes."""
        return {name: bucket.size for name, bucket in self._buckets.items()}

    def records(self) -> dict[str, bytes]:
        return {
            key: value for name in self._names for key, value in self._buckets[name].records.items()
        }

    def next_plan(self, operations: Sequence[Operation]) -> tuple[int, Plan]:
        """Plan a prefix of `operations` that fits one transaction; return its length and plan.

        Raises TooLarge if the first operation alone does not fit.
        """
        count = self._estimate_fitting(operations)
        while (plan := self.plan(operations[:count])).size > MAX_TRANSACTION:
            if count == 1:
                raise _too_large(operations[0], plan.size)
            count //= 2
        return count, plan

    def plan(self, operations: Sequence[Operation]) -> Plan:
        """Plan a transaction for all of `operations`, without modifying the buckets."""
        changed: dict[str, dict[str, bytes]] = {}
        for key, value in coalesce(operations).items():
            name = self._name_of(key)
            if name not in changed:
                changed[name] = dict(self._buckets[name].records) if name in self._buckets else {}
            if value is None:
                changed[name].pop(key, None)
            else:
                changed[name][key] = value
        return self._build_plan(changed)

    def adopt(self, plan: Plan) -> None:
        """Apply a committed plan to the in-memory buckets."""
        for name in plan.removed:
            del self._buckets[name]
        self._buckets.update(plan.buckets)
        self._reindex()

    def after(self, plan: Plan) -> int:
        """Return the number of buckets after the plan is applied."""
        return len(self._buckets) + len(plan.created) - len(plan.removed)

    # --- Helpers ---------------------------------------------------------------------------------

    def _name_of(self, key: str) -> str:
        """Return the name of the bucket whose range contains `key`."""
        if not self._names:
            return _name(0)
        return self._names[bisect.bisect_right(self._begins, key) - 1]

    def _estimate_fitting(self, operations: Sequence[Operation]) -> int:
        """Estimate how many leading operations fit in a transaction; always at least one."""
        touched: set[str] = set()
        size = 0
        for count, operation in enumerate(operations):
            names = {self._name_of(key) for key in operation} - touched
            touched |= names
            size += size_of([operation])
            for name in names:
                size += _STEP_BYTES + (self._buckets[name].size if name in self._buckets else 0)
            if size > MAX_TRANSACTION and count:
                return count
        return len(operations)

    def _build_plan(self, changed: Mapping[str, dict[str, bytes]]) -> Plan:
        """Build the plan that stores these bucket contents, splitting and removing as needed."""
        created: dict[str, bytes] = {}
        replaced: dict[str, bytes] = {}
        removed: set[str] = set()
        buckets: dict[str, Bucket] = {}
        free = itertools.count(1 + max((int(name) for name in self._buckets), default=0))
        for name, records in changed.items():
            known = self._buckets.get(name)
            if records == (known.records if known else {}):
                continue
            begin = known.begin if known else ""
            if begin and not records:
                # The preceding bucket takes over its key range.
                removed.add(name)
                continue
            parts = _split(begin, dict(sorted(records.items())))
            for part, (bucket, data) in zip(_names(name, free), parts, strict=False):
                if bucket == known:
                    # Skip an unchanged bucket, so that adding a key does not rewrite a large record
                    # next to it.
                    continue
                (replaced if part in self._buckets else created)[part] = data
                buckets[part] = bucket
        return Plan(created, replaced, frozenset(removed), buckets)


def decode(nodes: Iterable[tuple[str, bytes]]) -> Buckets:
    """Decode and validate the stored nodes. Raises InvalidValue if one is corrupt."""
    found: dict[str, Bucket] = {}
    for name, data in nodes:
        message = _parse(name, data)
        records = {each.key: each.value for each in message.records}
        found[name] = Bucket(message.begin, records, len(data))
    buckets = Buckets(found)
    ends: list[str | None] = [*buckets._begins[1:], None]
    # strict=False: `ends` has one element even if there are no buckets.
    for name, end in zip(buckets._names, ends, strict=False):
        begin = found[name].begin
        if (begin == "") != (name == buckets._names[0]) or begin == end:
            raise _damaged(name, f"it begins at {shown(begin)}")
        for key in found[name].records:
            if key < begin or (end is not None and key >= end):
                raise _damaged(name, f"{shown(key)} is outside its key range")
    return buckets


def find(name: str, data: bytes, key: str) -> bytes | None:
    """Return the value of `key` in one ZooKeeper node. Raises InvalidValue for a corrupt node."""
    return next((each.value for each in _parse(name, data).records if each.key == key), None)


def keys_under(nodes: Iterable[tuple[str, bytes]], prefix: str) -> list[str]:
    """Return the stored keys that start with `prefix`. Raises InvalidValue if a node is corrupt."""
    records = (each for name, data in nodes for each in _parse(name, data).records)
    return [each.key for each in records if each.key.startswith(prefix)]


def _parse(name: str, data: bytes) -> registry_pb2.Bucket:
    try:
        int(name)
        return registry_pb2.Bucket.FromString(zstandard.ZstdDecompressor().decompress(data))
    except (ValueError, zstandard.ZstdError, DecodeError) as error:
        raise _damaged(name, str(error)) from None


def _damaged(name: str, why: str) -> InvalidValue:
    return InvalidValue("registry", name, f"is damaged: {why}")


def _too_large(operation: Operation, size: int) -> TooLarge:
    key, largest = max(
        ((key, len(value or b"")) for key, value in operation.items()), key=lambda each: each[1]
    )
    return TooLarge(
        f"registry: record {shown(key)} of {largest} bytes, with {len(operation) - 1} more, makes "
        f"a transaction of {size} bytes; the ZooKeeper limit is {MAX_TRANSACTION}",
        record=key,
        bytes=size,
        limit=MAX_TRANSACTION,
    )


def _name(number: int) -> str:
    return f"{number:06}"


def _names(first: str, free: Iterator[int]) -> Iterator[str]:
    yield first
    yield from map(_name, free)


def _split(begin: str, records: dict[str, bytes]) -> Iterator[tuple[Bucket, bytes]]:
    """Yield buckets and their encodings, halving recursively while above SPLIT_BYTES."""
    data = _encode(begin, records)
    if len(data) <= SPLIT_BYTES or len(records) < 2:
        yield Bucket(begin, records, len(data)), data
        return
    keys = list(records)
    middle = len(keys) // 2
    yield from _split(begin, {key: records[key] for key in keys[:middle]})
    yield from _split(keys[middle], {key: records[key] for key in keys[middle:]})


def _encode(begin: str, records: Mapping[str, bytes]) -> bytes:
    message = registry_pb2.Bucket(
        begin=begin,
        records=[registry_pb2.Record(key=key, value=value) for key, value in records.items()],
    )
    compressor = zstandard.ZstdCompressor(level=_LEVEL, write_checksum=True)
    return compressor.compress(message.SerializeToString())
