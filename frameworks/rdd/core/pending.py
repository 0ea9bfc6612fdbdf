"""A stage's pending tasks, indexed by preferred location."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from typing import Final, Literal

# Where a task runs: on an executor that caches its input, on a host that has it, or anywhere.
Locality = Literal["executor", "host", "any"]

_NONE: Final[deque[int]] = deque()


class PendingTasks:
    """Queues of task indexes per executor and host.

    A task can be in several queues. Stale entries are skipped lazily, so operations take amortized
    constant time.
    """

    def __init__(self) -> None:
        self._waiting: set[int] = set()
        self._on_executor: dict[str, deque[int]] = {}
        self._on_host: dict[str, deque[int]] = {}
        self._no_preference: deque[int] = deque()
        self._all: deque[int] = deque()

    def add(
        self,
        index: int,
        executors: Iterable[str] = (),
        hosts: Iterable[str] = (),
        *,
        first: bool = False,
    ) -> None:
        """Queue a task, at the front if `first`, unless it is already pending."""
        if index in self._waiting:
            return
        self._waiting.add(index)
        anywhere = True
        for queues, names in ((self._on_executor, executors), (self._on_host, hosts)):
            for name in names:
                anywhere = False
                _put(queues.setdefault(name, deque()), index, first)
        _put(self._no_preference if anywhere else self._all, index, first)

    def remove(self, index: int) -> None:
        """Remove a task if it is pending."""
        self._waiting.discard(index)

    def clear(self) -> None:
        self._waiting.clear()
        self._on_executor.clear()
        self._on_host.clear()
        self._no_preference.clear()
        self._all.clear()

    def __len__(self) -> int:
        return len(self._waiting)

    def __contains__(self, index: object) -> bool:
        return index in self._waiting

    def take(
        self, executor_id: str, host: str, within: Locality, avoids: Callable[[int], bool]
    ) -> tuple[int, Locality] | None:
        """Dequeue the most local task for an executor, no less local than `within`.

        Returns (index, locality) or None. Tasks for which `avoids` returns True are skipped. Tasks
        without preferences count as local and precede those that prefer another host.
        """
        if not self._waiting:
            return None
        steps: list[tuple[deque[int], Locality]] = [
            (self._on_executor.get(executor_id, _NONE), "executor")
        ]
        if within != "executor":
            steps.append((self._on_host.get(host, _NONE), "host"))
        steps.append((self._no_preference, "executor"))
        if within == "any":
            steps.append((self._all, "any"))
        for queue, near in steps:
            if (index := self._first(queue, avoids)) is not None:
                return index, near
        return None

    def has_preferences(
        self, executors: Collection[str], hosts: Collection[str]
    ) -> tuple[bool, bool]:
        """Return whether a pending task prefers (any of `executors`, any of `hosts`)."""
        return (
            self._any(self._on_executor, executors),
            self._any(self._on_host, hosts),
        )

    def _first(self, queue: deque[int], avoids: Callable[[int], bool]) -> int | None:
        passed = []
        found = None
        while queue:
            index = queue.popleft()
            if index not in self._waiting:
                continue
            if avoids(index):
                passed.append(index)
                continue
            self._waiting.discard(index)
            found = index
            break
        queue.extendleft(reversed(passed))
        return found

    def _any(self, queues: dict[str, deque[int]], names: Collection[str]) -> bool:
        for name in list(queues):
            queue = queues[name]
            while queue and queue[0] not in self._waiting:
                queue.popleft()
            if not queue:
                del queues[name]
            elif name in names:
                return True
        return False


def _put(queue: deque[int], index: int, first: bool) -> None:
    if first:
        queue.appendleft(index)
    else:
        queue.append(index)
