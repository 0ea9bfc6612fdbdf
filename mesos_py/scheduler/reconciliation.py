"""The I/O-free retry schedule behind `reconcile_tasks(until_answered=True)`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from mesos_py.scheduler.retry import backoff_s

# Delay even the first request, so that agents can first resend their unacknowledged updates. Those
# updates have the task's reason, message and data, which the master's reconciliation answer lacks.
FIRST_PAUSE_S: Final = 1.0
MAX_PAUSE_S: Final = 10.0


class Reconciliation:
    """The tasks to reconcile repeatedly, until each task has had a status update."""

    def __init__(self) -> None:
        # Task id -> agent id, which may be empty.
        self._agents: dict[str, str] = {}
        self._requests = 0
        self._next_s = 0.0

    def __bool__(self) -> bool:
        return bool(self._agents)

    def add(self, tasks: Iterable[tuple[str, str]], now_s: float) -> None:
        """Add (task id, agent id) pairs, without postponing a request that is due sooner."""
        soonest_s = self._next_s if self._agents else float("inf")
        self._agents.update(tasks)
        self.restart(now_s)
        self._next_s = min(self._next_s, soonest_s)

    def restart(self, now_s: float) -> None:
        """Reset the backoff, for a new subscription."""
        self._requests = 0
        self._next_s = now_s + FIRST_PAUSE_S

    def discard(self, task_id: str) -> None:
        self._agents.pop(task_id, None)

    def clear(self) -> None:
        self._agents.clear()

    def take_due(self, now_s: float) -> list[tuple[str, str]]:
        """Return the tasks to reconcile now, and schedule the next request."""
        if not self._agents or now_s < self._next_s:
            return []
        self._requests += 1
        self._next_s = now_s + backoff_s(self._requests, FIRST_PAUSE_S, MAX_PAUSE_S)
        return list(self._agents.items())
