"""Queues of pending tasks, indexed by input location.

A task can be in several queues and is removed from them lazily. Each pending task costs one byte,
plus eight per queue.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from itertools import islice
from typing import Final

from frameworks.common.delay import LEVELS, Level

# Maximum number of retried tasks considered per offer.
_MAX_RETRIES_CHECKED: Final = 64


class PendingTasks:
    """A set of pending task numbers. `hosts(task)` names the hosts or agents with its input."""

    def __init__(self, count: int, hosts: Callable[[int], Sequence[str]]) -> None:
        self._hosts = hosts
        self._waits = bytearray(count)
        self.count = 0
        self._all: deque[int] = deque()
        self._anywhere: deque[int] = deque()
        self._by_host: dict[str, deque[int]] = {}
        # Retries go first, but avoid the agents on which they failed.
        self._retries: dict[int, None] = {}

    def add(self, task: int, first: bool = False) -> None:
        """Queue a task, at the front if `first`, unless it is already pending."""
        if self._waits[task]:
            return
        self._waits[task] = 1
        self.count += 1
        hosts = self._hosts(task)
        queues = [self._by_host.setdefault(host, deque()) for host in hosts]
        queues.append(self._all if hosts else self._anywhere)
        for queue in queues:
            if first:
                queue.appendleft(task)
            else:
                queue.append(task)

    def add_retry(self, task: int) -> None:
        """Queue a failed task for retry, unless it is already pending."""
        if not self._waits[task]:
            self._waits[task] = 1
            self.count += 1
            self._retries[task] = None

    def take(self, task: int) -> None:
        """Remove a task if it is pending."""
        if self._waits[task]:
            self._waits[task] = 0
            self.count -= 1
            self._retries.pop(task, None)

    def drain(self) -> list[int]:
        """Remove and return all pending tasks."""
        found = [task for task, waits in enumerate(self._waits) if waits]
        self.clear()
        return found

    def clear(self) -> None:
        self.count = 0
        self._waits = bytearray(len(self._waits))
        self._all.clear()
        self._anywhere.clear()
        self._by_host.clear()
        self._retries.clear()

    def find_retry(self, fits: Callable[[int], bool]) -> int | None:
        """Return a task awaiting retry that `fits` accepts, or None."""
        return next(filter(fits, self.retries()), None)

    def retries(self) -> list[int]:
        """Return up to _MAX_RETRIES_CHECKED of the first tasks that await a retry."""
        return list(islice(self._retries, _MAX_RETRIES_CHECKED))

    def only_retries(self) -> bool:
        """Return whether tasks are pending and all of them are retries."""
        return 0 < self.count == len(self._retries)

    @property
    def all_prefer_locality(self) -> bool:
        """Whether every pending task has a locality preference. Retries have none."""
        return not self._retries and self._head(self._anywhere) is None

    def input_hosts(self, limit: int) -> list[str]:
        """Return up to `limit` hosts that hold the input of a pending task."""
        found = (host for host, queue in self._by_host.items() if self._head(queue) is not None)
        return list(islice(found, limit))

    def hosts_among(self, agent_of: Mapping[str, str]) -> set[str]:
        """Return the agents that hold task input, given a map from host name to agent id."""
        matching = self._by_host
        if len(matching) < len(agent_of):
            return {agent_of[name] for name in matching if name in agent_of}
        return {agent_id for name, agent_id in agent_of.items() if name in matching}

    def find(
        self, names: Iterable[str], rack: Set[str], allowed: Level
    ) -> tuple[int, Level] | None:
        """Return the most local task for a host, and its locality, within the `allowed` level.

        `names` identifies the host and `rack` lists the hosts in its rack. Tasks without input
        locations can run anywhere.
        """
        for name in names:
            task = self._head(self._by_host.get(name))
            if task is not None:
                return task, "host"
        task = self._head(self._anywhere)
        if task is not None:
            return task, "any"
        farthest = LEVELS.index(allowed)
        if farthest >= 1 and rack:
            for name in self._rack_hosts(rack):
                task = self._head(self._by_host.get(name))
                if task is not None:
                    return task, "rack"
        if farthest == 2:
            task = self._head(self._all)
            if task is not None:
                return task, "any"
        return None

    def _rack_hosts(self, rack: Set[str]) -> list[str]:
        """Return the rack's hosts that hold input, sorted for determinism."""
        matching = self._by_host
        if len(matching) < len(rack):
            return sorted(name for name in matching if name in rack)
        return sorted(name for name in rack if name in matching)

    def _head(self, queue: deque[int] | None) -> int | None:
        while queue:
            if self._waits[queue[0]] and queue[0] not in self._retries:
                return queue[0]
            queue.popleft()
        return None


def level_of(
    hosts: Sequence[str], names: Iterable[str], rack: str, racks: Mapping[str, str]
) -> Level:
    """Return the locality level of a host (`names`, `rack`) for an input stored on `hosts`."""
    if any(name in hosts for name in names):
        return "host"
    if rack and any(racks.get(host) == rack for host in hosts):
        return "rack"
    return "any"
