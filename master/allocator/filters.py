"""Decline filters: resources that frameworks have refused, with their expiry times."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Sequence
from itertools import count
from typing import Final

from mesos_py.allocation import Refusal
from mesos_py.resources import Resources

# Maximum filters per framework, role and agent. Allows piecewise declines but bounds memory.
MAX_PER_AGENT: Final = 8
# Stale heap entries tolerated before the heap is rebuilt.
_SLACK: Final = 256

# Agent ID -> one contender's filters. Expired filters remain until `Filters.due` removes them.
type FilterTable = dict[str, list[Refusal]]


def blocked_until(
    refusals: Sequence[Refusal],
    candidate: Resources,
    now_s: float,
    max_task_s: float | None = None,
) -> float | None:
    """Return when the last filter covering `candidate` expires, or None if none covers it.

    Declining a short-task offer does not filter offers without a duration limit.
    """
    until = None
    for refusal in refusals:
        if (
            refusal.until_s > now_s
            and (until is None or refusal.until_s > until)
            and (refusal.max_task_s is None or max_task_s is not None)
            # Fast path: the candidate is usually the same object that was declined.
            and (refusal.resources is candidate or refusal.resources.contains(candidate))
        ):
            until = refusal.until_s
    return until


class Filters:
    """An expiry index over the decline filters of all contenders.

    Heap entries are deleted lazily: an entry is live only while its filter is still in its table.
    The heap holds at most twice the number of live entries plus `_SLACK`.
    """

    def __init__(self) -> None:
        self._live = 0
        self._heap: list[tuple[float, int, Refusal, FilterTable]] = []
        self._numbers = count()
        # By agent ID, the tables that have offer filters for that agent, keyed by `id(table)`.
        self._tables: dict[str, dict[int, FilterTable]] = {}

    def __len__(self) -> int:
        return self._live

    def add(self, table: FilterTable, refusal: Refusal) -> bool:
        """Store a filter. Return True if one was evicted, which may unblock the agent."""
        stored = table.get(refusal.agent_id, [])
        if any(_covers(older, refusal) for older in stored):
            return False
        kept = [older for older in stored if not _covers(refusal, older)]
        kept.append(refusal)
        evicted = len(kept) > MAX_PER_AGENT
        if evicted:
            kept.remove(min(kept, key=lambda item: item.until_s))
        table[refusal.agent_id] = kept
        if not stored:
            self._tables.setdefault(refusal.agent_id, {})[id(table)] = table
        self._live += len(kept) - len(stored)
        heapq.heappush(self._heap, (refusal.until_s, next(self._numbers), refusal, table))
        self._prune()
        return evicted

    def clear(self, table: FilterTable) -> None:
        self._live -= sum(map(len, table.values()))
        for agent_id in table:
            self._unindex(agent_id, table)
        table.clear()
        self._prune()

    def tables_on(self, agent_id: str) -> list[FilterTable]:
        """Return the tables that have filters for an agent."""
        return list(self._tables.get(agent_id, {}).values())

    def drop_agent(self, agent_id: str, tables: Iterable[FilterTable]) -> None:
        for table in tables:
            if agent_id in table:
                self._live -= len(table.pop(agent_id))
                self._unindex(agent_id, table)
        self._prune()

    def due(self, now_s: float) -> list[Refusal]:
        """Remove and return the expired filters."""
        ended = []
        while self._heap and self._heap[0][0] <= now_s:
            _, _, refusal, table = heapq.heappop(self._heap)
            if _is_live(refusal, table):
                self._live -= 1
                kept = [item for item in table[refusal.agent_id] if item is not refusal]
                if kept:
                    table[refusal.agent_id] = kept
                else:
                    del table[refusal.agent_id]
                    self._unindex(refusal.agent_id, table)
                ended.append(refusal)
        return ended

    def next_end_s(self) -> float | None:
        while self._heap and not _is_live(self._heap[0][2], self._heap[0][3]):
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def _unindex(self, agent_id: str, table: FilterTable) -> None:
        tables = self._tables[agent_id]
        del tables[id(table)]
        if not tables:
            del self._tables[agent_id]

    def _prune(self) -> None:
        if len(self._heap) > 2 * self._live + _SLACK:
            self._heap = [entry for entry in self._heap if _is_live(entry[2], entry[3])]
            heapq.heapify(self._heap)


def _is_live(refusal: Refusal, table: FilterTable) -> bool:
    for item in table.get(refusal.agent_id, ()):
        if item is refusal:
            return True
    return False


def _covers(one: Refusal, other: Refusal) -> bool:
    """Return whether `one` blocks everything that `other` blocks, for at least as long."""
    return (
        one.until_s >= other.until_s
        and (one.max_task_s is None or other.max_task_s is not None)
        and one.resources.contains(other.resources)
    )
