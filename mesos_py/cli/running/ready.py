"""The queue of instances that are ready to launch."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from mesos_py.scheduler.avoidance import NO_AGENTS


class ReadyQueue[T]:
    """A queue of items, grouped by the set of agents that each item avoids.

    With this grouping, finding an item for an offer does not require scanning all items.
    """

    def __init__(self, items: Iterable[T]) -> None:
        self._anywhere = deque(items)
        self._avoiding: dict[frozenset[str], deque[T]] = {}
        self._count = len(self._anywhere)

    def __len__(self) -> int:
        return self._count

    def groups(self) -> dict[frozenset[str], int]:
        """Count the items, grouped by the set of agents that they avoid."""
        groups = {**self._avoiding, NO_AGENTS: self._anywhere}
        return {avoided: len(items) for avoided, items in groups.items() if items}

    def push(self, item: T, avoided: frozenset[str]) -> None:
        """Put an item at the front of its group."""
        group = self._avoiding.setdefault(avoided, deque()) if avoided else self._anywhere
        group.appendleft(item)
        self._count += 1

    def group_for(self, agent_id: str) -> frozenset[str] | None:
        """Return the key of a group of items that may run on the agent, or None.

        A group's key is the set of agents that its items avoid. Groups that avoid some agents are
        preferred, because they have fewer alternatives.
        """
        allowed = (avoided for avoided in self._avoiding if agent_id not in avoided)
        return next(allowed, NO_AGENTS if self._anywhere else None)

    def pop(self, avoided: frozenset[str]) -> T:
        """Remove and return the first item of a group."""
        group = self._avoiding[avoided] if avoided else self._anywhere
        if avoided and len(group) == 1:
            del self._avoiding[avoided]
        self._count -= 1
        return group.popleft()

    def regroup(self, avoided_by: Callable[[T], frozenset[str]]) -> None:
        """Regroup all items by the agents that `avoided_by` now returns for each item."""
        items = [item for group in (*self._avoiding.values(), self._anywhere) for item in group]
        self.clear()
        for item in reversed(items):
            self.push(item, avoided_by(item))

    def clear(self) -> None:
        self._anywhere, self._avoiding, self._count = deque(), {}, 0
