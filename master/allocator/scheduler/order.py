"""The order in which a scheduling pass serves waiting tasks.

At each level of the share tree, the sibling that is furthest below its share goes first. A tie goes
to interactive work, and then to the longest wait. A user's own work goes by priority, then services
and interactive work before batch work, and then by age.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count

from master.allocator.roles import Contender
from master.allocator.scheduler.policy import Policy
from master.allocator.scheduler.shares import Node
from master.allocator.scheduler.waits import Wait

# A queue item: a framework's waiting tasks, or a framework that takes offers but has declared no
# waiting tasks.
type Item = Wait | Contender


@dataclass(slots=True, eq=False)
class _Entry:
    """A queue entry for a share-tree node. It holds a heap of child entries, or a single item."""

    node: Node
    number: int
    since_s: float
    item: Item | None = None
    user: Node | None = None
    heap: list[tuple[tuple[float, ...], int, _Entry]] = field(default_factory=list)

    def is_interactive(self) -> bool:
        """Return whether somebody waits at a terminal for the entry's first item."""
        if self.heap:
            return self.heap[0][2].is_interactive()
        return isinstance(self.item, Wait) and self.item.need.interactive


class Order:
    """A priority queue of waiting work, reordered as each placement changes a user's usage."""

    def __init__(self, policy: Policy, items: Iterable[Item]) -> None:
        self._policy = policy
        self._shares = shares = policy.pools[0].shares
        self._root = _Entry(shares.root, 0, 0.0)
        self._path: list[_Entry] = []
        self.size = 0
        entries, numbers = {shares.root: self._root}, count(1)
        children: dict[_Entry, list[_Entry]] = {}
        for item in items:
            contender = item.contender if isinstance(item, Wait) else item
            since_s = item.waiting_s if isinstance(item, Wait) else math.inf
            *above, framework = shares.path(contender.framework_id, contender.role)
            parent = self._root
            for node in above:
                entry = entries.get(node)
                if entry is None:
                    entry = entries[node] = _Entry(node, next(numbers), since_s)
                    children.setdefault(parent, []).append(entry)
                entry.since_s, parent = min(entry.since_s, since_s), entry
            leaf = _Entry(framework, next(numbers), since_s, item, above[-1])
            children.setdefault(parent, []).append(leaf)
            self.size += 1
        # An entry's key depends on its first item, so the lower levels are sorted first.
        for parent, below in reversed(children.items()):
            parent.heap = sorted((self._key(each), each.number, each) for each in below)

    def first(self) -> Item | None:
        """Return the item whose turn it is. Call `advance` after serving it."""
        self._path = [entry := self._root]
        while entry.heap:
            self._path.append(entry := entry.heap[0][2])
        return entry.item

    def advance(self, *, is_done: bool) -> None:
        """Reorder the queue after serving the first item, and remove that item if `is_done`."""
        self.size -= is_done
        for parent, entry in zip(self._path[-2::-1], self._path[:0:-1], strict=True):
            if is_done and not entry.heap:
                heapq.heappop(parent.heap)
            elif len(parent.heap) > 1:
                heapq.heapreplace(parent.heap, (self._key(entry), entry.number, entry))

    def _key(self, entry: _Entry) -> tuple[float, ...]:
        if entry.user is None:
            return *self._policy.position(entry.node), not entry.is_interactive(), entry.since_s
        wait, usage = entry.item if isinstance(entry.item, Wait) else None, 0.0
        if (wait is None or wait.need.preemptible) and len(entry.user.children) > 1:
            # If a user has N frameworks, sort those with at least 1/N of the user's usage last.
            # Their new tasks would only be preempted again for the user's other frameworks.
            usage = self._shares.usage(entry.node)
            if usage * len(entry.user.children) < self._shares.usage(entry.user, with_past=False):
                usage = 0.0
        first = -entry.node.priority if self._policy.ranking.by_priority else 0
        if wait is None:
            return first, 0, True, usage, -math.inf
        need = wait.need
        return first, -need.priority, not (need.service or need.interactive), usage, wait.queued_s
