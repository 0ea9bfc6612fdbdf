"""The driver's directory of which executors hold which blocks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from frameworks.rdd.core.cache_locations import CacheLocations
from frameworks.rdd.core.state import Executor
from frameworks.rdd.protocol.messages import BlockId

# Several holders are returned because some may be dead or busy.
MAX_LOCATIONS: Final = 4


class BlockLocations:
    """Tracks the holders of blocks, so that executors can fetch them from each other.

    The driver has all broadcasts and files and is never listed.
    """

    def __init__(self, cached: CacheLocations, executors: Mapping[str, Executor]) -> None:
        self._cached = cached
        self._executors = executors
        # (kind, id) -> chunk -> executor ids, least recently returned first.
        self._holders: dict[tuple[str, int], dict[int, dict[str, None]]] = {}

    def add(self, kind: str, number: int) -> None:
        """Start tracking a broadcast or file that the driver serves."""
        self._holders.setdefault((kind, number), {})

    def remove(self, kind: str, number: int) -> None:
        """Stop tracking a broadcast or file."""
        self._holders.pop((kind, number), None)

    def known(self, kind: str, number: int) -> bool:
        return (kind, number) in self._holders

    def has(self, executor_id: str, blocks: Iterable[BlockId]) -> None:
        for kind, number, chunk in blocks:
            holders = self._holders.get((kind, number))
            if holders is not None:
                holders.setdefault(chunk, {})[executor_id] = None

    def lost(self, executor_id: str) -> None:
        for chunks in self._holders.values():
            for holders in chunks.values():
                holders.pop(executor_id, None)

    def locate(self, executor_id: str, wanted: Iterable[BlockId]) -> dict[BlockId, tuple[str, ...]]:
        """Return the addresses of other executors that hold each block, best first."""
        return {block: self._addresses(executor_id, block) for block in wanted}

    def _addresses(self, executor_id: str, block: BlockId) -> tuple[str, ...]:
        kind, number, chunk = block
        if kind == "rdd":
            places = self._cached.locations(number, chunk)
            return tuple(self._executors[each].address for each in places if each != executor_id)
        chunks = self._holders.get((kind, number))
        if chunks is None:
            return ()
        holders = chunks.get(chunk, {})
        named = [each for each in holders if each != executor_id][:MAX_LOCATIONS]
        for each in named:
            del holders[each]
            holders[each] = None
        return tuple(self._executors[each].address for each in named)
