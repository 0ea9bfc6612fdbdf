"""Tracking of available and lost shuffle map outputs."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from frameworks.rdd.protocol.messages import MapOutput


@dataclass(slots=True)
class _Made:
    """A registered map output. `at` prevents a stale fetch failure from removing its
    replacement.
    """

    output: MapOutput
    agent_id: str
    at: int


class Outputs:
    """The map outputs of all shuffles, at most one per map.

    `at` increases with each registration and `losses` with each loss.
    """

    def __init__(self) -> None:
        self._shuffles: dict[int, list[_Made | None]] = {}
        self._missing: dict[int, set[int]] = {}
        self._of_executor: dict[str, set[tuple[int, int]]] = {}
        self.at = 0
        self.losses = 0

    def open(self, shuffle_id: int, maps: int) -> None:
        """Register a shuffle with `maps` map tasks. Idempotent."""
        if shuffle_id not in self._shuffles:
            self._shuffles[shuffle_id] = [None] * maps
            self._missing[shuffle_id] = set(range(maps))

    def put(self, output: MapOutput, agent_id: str) -> None:
        """Register a map output, replacing any earlier one for the same map."""
        made = self._shuffles[output.shuffle_id]
        self._remove(output.shuffle_id, output.map_index)
        self.at += 1
        made[output.map_index] = _Made(output, agent_id, self.at)
        self._missing[output.shuffle_id].discard(output.map_index)
        where = self._of_executor.setdefault(output.executor_id, set())
        where.add((output.shuffle_id, output.map_index))

    def complete(self, shuffle_id: int) -> bool:
        return shuffle_id in self._missing and not self._missing[shuffle_id]

    def missing(self, shuffle_id: int) -> list[int]:
        """Return the sorted indexes of the maps that have no output."""
        return sorted(self._missing[shuffle_id])

    def there(self, shuffle_id: int) -> tuple[MapOutput, ...]:
        """Return the available outputs of a shuffle in map order."""
        return tuple(made.output for made in self._shuffles.get(shuffle_id, ()) if made)

    def maps(self, shuffle_id: int) -> int:
        return len(self._shuffles.get(shuffle_id, ()))

    def known(self, shuffle_id: int) -> bool:
        return shuffle_id in self._shuffles

    def hosts(self, shuffle_id: int, split: int, share: float) -> list[str]:
        """Return the hosts that hold at least `share` of a reduce partition's input."""
        by_host: dict[str, int] = {}
        for made in self._shuffles.get(shuffle_id, ()):
            if made is not None:
                offsets = memoryview(made.output.offsets).cast("Q")
                size = offsets[split + 1] - offsets[split]
                by_host[made.output.host] = by_host.get(made.output.host, 0) + size
        least = share * sum(by_host.values())
        return [host for host, size in by_host.items() if size and size >= least]

    def host(self, executor_id: str) -> str:
        """Return the host of an executor's outputs, or "" if it has none."""
        for pair in self._of_executor.get(executor_id, ()):
            return self._made(pair).output.host
        return ""

    # --- Losses ----------------------------------------------------------------------------------

    def lost(self, shuffle_id: int, map_index: int, executor_id: str, at: int) -> bool:
        """Remove an unfetchable output unless it is newer than `at`; return whether it was
        removed.
        """
        made = self._shuffles.get(shuffle_id)
        if made is None or not 0 <= map_index < len(made):
            return False
        one = made[map_index]
        if one is None or one.at > at or one.output.executor_id != executor_id:
            return False
        self._remove(shuffle_id, map_index)
        self.losses += 1
        return True

    def lost_of_executor(self, executor_id: str, at: int | None = None) -> set[int]:
        """Remove an executor's outputs, up to `at` if given; return the affected shuffle ids."""
        return self._lose(
            pair
            for pair in self._of_executor.get(executor_id, ())
            if at is None or self._made(pair).at <= at
        )

    def lost_of_host(self, host: str, at: int) -> set[int]:
        """Remove a host's outputs registered up to `at`; return the affected shuffle ids."""
        return self._lose(
            pair
            for pairs in self._of_executor.values()
            for pair in pairs
            if (made := self._made(pair)).output.host == host and made.at <= at
        )

    def lost_of_agent(self, agent_id: str) -> set[int]:
        """Remove the outputs of an agent's past and present executors; return the shuffle ids."""
        return self._lose(
            pair
            for pairs in self._of_executor.values()
            for pair in pairs
            if self._made(pair).agent_id == agent_id
        )

    def forget(self, shuffle_id: int) -> bool:
        """Unregister a shuffle and return whether it was registered."""
        made = self._shuffles.get(shuffle_id)
        if made is None:
            return False
        for map_index in range(len(made)):
            self._remove(shuffle_id, map_index)
        del self._shuffles[shuffle_id]
        del self._missing[shuffle_id]
        return True

    def _made(self, pair: tuple[int, int]) -> _Made:
        made = self._shuffles[pair[0]][pair[1]]
        assert made is not None
        return made

    def _lose(self, pairs: Iterable[tuple[int, int]]) -> set[int]:
        gone = list(pairs)
        for shuffle_id, map_index in gone:
            self._remove(shuffle_id, map_index)
        self.losses += bool(gone)
        return {shuffle_id for shuffle_id, _ in gone}

    def _remove(self, shuffle_id: int, map_index: int) -> None:
        made = self._shuffles[shuffle_id]
        one = made[map_index]
        if one is None:
            return
        made[map_index] = None
        self._missing[shuffle_id].add(map_index)
        executor_id = one.output.executor_id
        pairs = self._of_executor[executor_id]
        pairs.discard((shuffle_id, map_index))
        if not pairs:
            del self._of_executor[executor_id]
