"""I/O-free schedule for reconciling attempts with the master after connecting."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

# Delays between reconciliation requests.
PAUSES_S: Final = (2.0, 5.0, 10.0, 20.0, 40.0, 60.0)


class Reconciliation:
    def __init__(self) -> None:
        # Attempt id -> agent id, for attempts with no status update yet.
        self._agents: dict[str, str] = {}
        self._times = 0
        self._next_s = 0.0

    def connected(self, attempts: Iterable[tuple[str, str]], now_s: float) -> None:
        """Start reconciling the given (attempt id, agent id) pairs."""
        self._agents = dict(attempts)
        self._times = 0
        self._next_s = now_s

    def seen(self, attempt: str) -> None:
        self._agents.pop(attempt, None)

    def due(self, living: Container[str], now_s: float) -> list[tuple[str, str]]:
        """Return the attempts to reconcile now, dropping any that are not in `living`."""
        if not self._agents or now_s < self._next_s:
            return []
        self._agents = {key: agent for key, agent in self._agents.items() if key in living}
        self._next_s = now_s + PAUSES_S[min(self._times, len(PAUSES_S) - 1)]
        self._times += 1
        return list(self._agents.items())

    def next_s(self) -> float | None:
        return self._next_s if self._agents else None
