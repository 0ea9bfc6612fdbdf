"""Tracking of available and lost shuffle map outputs."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from frameworks.rdd.protocol.messages import MapOutput


@dataclass(slots=True)
class _Entry:
    """A registered map output. `epoch` prevents a stale fetch failure from removing its
    replacement.
    """

    output: MapOutput
    agent_id: str
    epoch: int


class MapOutputTracker:
    """The map outputs of all shuffles, at most one per map.

    `epoch` increases with each registration and `losses` with each loss.
    """

    def __init__(self) -> None:
        self._shuffles: dict[int, list[_Entry | None]] = {}
        self._missing: dict[int, set[int]] = {}
        self._by_executor: dict[str, set[tuple[int, int]]] = {}
        self.epoch = 0
        self.losses = 0

    def open(self, shuffle_id: int, maps: int) -> None:
        """Register a shuffle with `maps` map tasks. Idempotent."""
        if shuffle_id not in self._shuffles:
            self._shuffles[shuffle_id] = [None] * maps
            self._missing[shuffle_id] = set(range(maps))

    def put(self, output: MapOutput, agent_id: str) -> None:
        """Register a map output, replacing any earlier one for the same map."""
        registered = self._shuffles[output.shuffle_id]
        self._remove(output.shuffle_id, output.map_index)
        self.epoch += 1
        registered[output.map_index] = _Entry(output, agent_id, self.epoch)
        self._missing[output.shuffle_id].discard(output.map_index)
        where = self._by_executor.setdefault(output.executor_id, set())
        where.add((output.shuffle_id, output.map_index))

    def complete(self, shuffle_id: int) -> bool:
        return shuffle_id in self._missing and not self._missing[shuffle_id]

    def missing(self, shuffle_id: int) -> list[int]:
        """Return the sorted indexes of the maps that have no output."""
        return sorted(self._missing[shuffle_id])

    def available(self, shuffle_id: int) -> tuple[MapOutput, ...]:
        """Return the available outputs of a shuffle in map order."""
        return tuple(
            registered.output for registered in self._shuffles.get(shuffle_id, ()) if registered
        )

    def maps(self, shuffle_id: int) -> int:
        return len(self._shuffles.get(shuffle_id, ()))

    def known(self, shuffle_id: int) -> bool:
        return shuffle_id in self._shuffles

    def hosts(self, shuffle_id: int, split: int, share: float) -> list[str]:
        """Return the hosts that hold at least `share` of a reduce partition's input."""
        by_host: dict[str, int] = {}
        for registered in self._shuffles.get(shuffle_id, ()):
            if registered is not None:
                offsets = memoryview(registered.output.offsets).cast("Q")
                size = offsets[split + 1] - offsets[split]
                by_host[registered.output.host] = by_host.get(registered.output.host, 0) + size
        least = share * sum(by_host.values())
        return [host for host, size in by_host.items() if size and size >= least]

    def host(self, executor_id: str) -> str:
        """Return the host of an executor's outputs, or "" if it has none."""
        for pair in self._by_executor.get(executor_id, ()):
            return self._entry(pair).output.host
        return ""

    # --- Losses ----------------------------------------------------------------------------------

    def lost(self, shuffle_id: int, map_index: int, executor_id: str, epoch: int) -> bool:
        """Remove an unfetchable output unless it is newer than `epoch`; return whether it was
        removed.
        """
        registered = self._shuffles.get(shuffle_id)
        if registered is None or not 0 <= map_index < len(registered):
            return False
        entry = registered[map_index]
        if entry is None or entry.epoch > epoch or entry.output.executor_id != executor_id:
            return False
        self._remove(shuffle_id, map_index)
        self.losses += 1
        return True

    def remove_executor_outputs(self, executor_id: str, epoch: int | None = None) -> set[int]:
        """Remove an executor's outputs, up to `epoch` if given; return the affected shuffle ids."""
        return self._invalidate(
            pair
            for pair in self._by_executor.get(executor_id, ())
            if epoch is None or self._entry(pair).epoch <= epoch
        )

    def remove_host_outputs(self, host: str, epoch: int) -> set[int]:
        """Remove a host's outputs registered up to `epoch`; return the affected shuffle ids."""
        return self._invalidate(
            pair
            for pairs in self._by_executor.values()
            for pair in pairs
            if (registered := self._entry(pair)).output.host == host and registered.epoch <= epoch
        )

    def remove_agent_outputs(self, agent_id: str) -> set[int]:
        """Remove the outputs of an agent's past and present executors; return the shuffle ids."""
        return self._invalidate(
            pair
            for pairs in self._by_executor.values()
            for pair in pairs
            if self._entry(pair).agent_id == agent_id
        )

    def forget(self, shuffle_id: int) -> bool:
        """Unregister a shuffle and return whether it was registered."""
        registered = self._shuffles.get(shuffle_id)
        if registered is None:
            return False
        for map_index in range(len(registered)):
            self._remove(shuffle_id, map_index)
        del self._shuffles[shuffle_id]
        del self._missing[shuffle_id]
        return True

    def _entry(self, pair: tuple[int, int]) -> _Entry:
        registered = self._shuffles[pair[0]][pair[1]]
        assert registered is not None
        return registered

    def _invalidate(self, pairs: Iterable[tuple[int, int]]) -> set[int]:
        gone = list(pairs)
        for shuffle_id, map_index in gone:
            self._remove(shuffle_id, map_index)
        self.losses += bool(gone)
        return {shuffle_id for shuffle_id, _ in gone}

    def _remove(self, shuffle_id: int, map_index: int) -> None:
        registered = self._shuffles[shuffle_id]
        entry = registered[map_index]
        if entry is None:
            return
        registered[map_index] = None
        self._missing[shuffle_id].add(map_index)
        executor_id = entry.output.executor_id
        pairs = self._by_executor[executor_id]
        pairs.discard((shuffle_id, map_index))
        if not pairs:
            del self._by_executor[executor_id]
