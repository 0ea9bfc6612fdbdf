"""I/O-free retry schedule for worker shutdown requests.

A request can be lost on disconnection or a network partition. Without retries, the worker would
hold its resources for the life of the framework.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from frameworks.mapreduce.tracker.cleanup.plan import WorkerKey

RETRY_S: Final = 30.0
# When to stop retrying: normally (the worker had already exited), and for unreachable agents.
GIVE_UP_S: Final = 600.0
UNREACHABLE_GIVE_UP_S: Final = 24 * 3600.0


class WorkerShutdowns:
    def __init__(self) -> None:
        self._until: dict[WorkerKey, float] = {}
        self._next_s: dict[WorkerKey, float] = {}

    def request(self, worker_key: WorkerKey, now_s: float, *, sent: bool) -> None:
        """Track a shutdown request, which is due immediately unless it was just `sent`."""
        self._until[worker_key] = now_s + GIVE_UP_S
        self._next_s[worker_key] = now_s + RETRY_S if sent else now_s

    def seen(self, worker_key: WorkerKey, now_s: float) -> None:
        """Shut down an unknown worker, such as one restarted by a launch that raced its exit."""
        if worker_key not in self._until:
            self.request(worker_key, now_s, sent=False)

    def unreachable(self, workers: Iterable[WorkerKey], now_s: float) -> None:
        """Keep retrying workers on an unreachable agent, since its return is not announced."""
        for worker_key in workers:
            self._until[worker_key] = now_s + UNREACHABLE_GIVE_UP_S
            self._next_s[worker_key] = now_s + RETRY_S

    def ended(self, worker_key: WorkerKey) -> None:
        self._until.pop(worker_key, None)
        self._next_s.pop(worker_key, None)

    def connected(self, now_s: float) -> None:
        """Make all requests due after reconnecting, since earlier ones may have been lost."""
        self._next_s = dict.fromkeys(self._until, now_s)

    def due(self, now_s: float) -> list[WorkerKey]:
        """Return the workers that are due a shutdown request, and schedule their next retry."""
        for worker_key in [each for each, until_s in self._until.items() if now_s >= until_s]:
            self.ended(worker_key)
        found = [worker_key for worker_key, at_s in self._next_s.items() if now_s >= at_s]
        for worker_key in found:
            self._next_s[worker_key] = now_s + RETRY_S
        return found

    def next_s(self) -> float | None:
        return min(self._next_s.values(), default=None)
