"""The locations of cached RDD partitions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from frameworks.rdd.protocol.messages import BlockId


@dataclass(frozen=True, slots=True)
class CacheUsage:
    """The number of cached partitions of one RDD and the total size of all copies."""

    partitions: int = 0
    memory_bytes: int = 0
    disk_bytes: int = 0


_NO_LOCATIONS: Final[Mapping[str, tuple[int, bool]]] = {}


class CacheLocations:
    """Tracks the partitions that executors report as cached, for persisted RDDs only."""

    def __init__(self) -> None:
        # rdd id -> split -> executor id -> (bytes, whether in memory)
        self._locations: dict[int, dict[int, dict[str, tuple[int, bool]]]] = {}
        self._by_executor: dict[str, set[tuple[int, int]]] = {}

    def persist(self, rdd_ids: Iterable[int]) -> None:
        """Start tracking these RDDs."""
        for rdd_id in rdd_ids:
            self._locations.setdefault(rdd_id, {})

    def unpersist(self, rdd_id: int) -> list[str]:
        """Stop tracking an RDD and return the executors that cached any part of it."""
        places = self._locations.pop(rdd_id, {})
        executors: dict[str, None] = {}
        for split, by_executor in places.items():
            for executor_id in by_executor:
                executors[executor_id] = None
                self._unindex(executor_id, rdd_id, split)
        return list(executors)

    def update(
        self, executor_id: str, blocks: Mapping[BlockId, tuple[int, bool] | None]
    ) -> set[int]:
        """Apply an executor's cache report; return the ids of reported RDDs that are not
        persisted.
        """
        unwanted: set[int] = set()
        for (kind, rdd_id, split), size in blocks.items():
            if kind != "rdd":
                continue
            places = self._locations.get(rdd_id)
            if places is None:
                if size is not None:
                    unwanted.add(rdd_id)
            elif size is not None:
                places.setdefault(split, {})[executor_id] = size
                self._by_executor.setdefault(executor_id, set()).add((rdd_id, split))
            else:
                self._invalidate(executor_id, rdd_id, split)
                self._unindex(executor_id, rdd_id, split)
        return unwanted

    def lost(self, executor_id: str) -> None:
        """Forget all partitions cached on an executor."""
        for rdd_id, split in self._by_executor.pop(executor_id, ()):
            self._invalidate(executor_id, rdd_id, split)

    def complete(self, rdd_id: int, partitions: int) -> bool:
        """Return whether every partition of the RDD is cached on some executor."""
        return len(self._locations.get(rdd_id, ())) >= partitions

    def locations(self, rdd_id: int, split: int) -> Mapping[str, tuple[int, bool]]:
        """Return the copies of a partition as executor id -> (bytes, whether in memory)."""
        places = self._locations.get(rdd_id)
        return places.get(split, _NO_LOCATIONS) if places else _NO_LOCATIONS

    def any_on(self, executor_id: str) -> bool:
        return executor_id in self._by_executor

    def persisted(self, rdd_id: int) -> bool:
        return rdd_id in self._locations

    def usage(self) -> dict[int, CacheUsage]:
        """Return the cache usage of each persisted RDD."""
        found: dict[int, CacheUsage] = {}
        for rdd_id, places in self._locations.items():
            sizes = [size for by_executor in places.values() for size in by_executor.values()]
            found[rdd_id] = CacheUsage(
                len(places),
                sum(size for size, in_memory in sizes if in_memory),
                sum(size for size, in_memory in sizes if not in_memory),
            )
        return found

    def _invalidate(self, executor_id: str, rdd_id: int, split: int) -> None:
        places = self._locations[rdd_id]
        by_executor = places.get(split)
        if by_executor is not None:
            by_executor.pop(executor_id, None)
            if not by_executor:
                del places[split]

    def _unindex(self, executor_id: str, rdd_id: int, split: int) -> None:
        blocks = self._by_executor.get(executor_id)
        if blocks is not None:
            blocks.discard((rdd_id, split))
            if not blocks:
                del self._by_executor[executor_id]
