"""Temporary exclusion of agents on which tasks keep failing."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

# Failures within this interval are assumed to have the same cause.
SAME_CAUSE_S: Final = 1.0


class ExclusionList:
    """Failure counts and exclusions per agent, for one job or for all jobs.

    An agent with `limit` failures within `window_s` is excluded for `window_s`. Failures within one
    second count once, because a crashed worker fails all of its tasks and each is reported
    separately.
    """

    def __init__(self, limit: int, window_s: float) -> None:
        self._limit = limit
        self._window_s = window_s
        self._failures: dict[str, deque[float]] = {}
        self._until_s: dict[str, float] = {}

    def failed(self, agent_id: str, at_s: float) -> bool:
        """Record a failure and return whether it causes the agent to be excluded."""
        times = self._failures.setdefault(agent_id, deque(maxlen=self._limit))
        if not times or at_s - times[-1] >= SAME_CAUSE_S:
            times.append(at_s)
        if len(times) < self._limit or at_s - times[0] > self._window_s:
            return False
        # Reset the count so that a single later failure does not exclude the agent again.
        del self._failures[agent_id]
        self._until_s[agent_id] = max(at_s + self._window_s, self._until_s.get(agent_id, at_s))
        return True

    def excluded(self, agent_id: str, now_s: float) -> bool:
        until_s = self._until_s.get(agent_id)
        return until_s is not None and now_s < until_s

    def current(self, now_s: float) -> list[str]:
        """Return the agents that are excluded now."""
        return [agent_id for agent_id, until_s in self._until_s.items() if now_s < until_s]

    def __bool__(self) -> bool:
        """Return whether any exclusion is recorded, including expired ones not yet removed."""
        return bool(self._until_s)

    def until_s(self, agent_id: str) -> float:
        """Return the time at which the agent's exclusion ends, or 0.0 if it has none."""
        return self._until_s.get(agent_id, 0.0)

    def failures(self, agent_id: str) -> int:
        """Return the number of failures that count towards the agent's next exclusion."""
        return len(self._failures.get(agent_id, ()))

    def agents(self) -> set[str]:
        """Return the agents that have failures or an exclusion."""
        return {*self._failures, *self._until_s}

    def expire(self, now_s: float) -> bool:
        """Remove expired exclusions and return whether there were any."""
        expired = [agent for agent, until_s in self._until_s.items() if until_s <= now_s]
        for agent in expired:
            del self._until_s[agent]
        return bool(expired)

    def forget(self, agent_id: str) -> None:
        """Drop all records of an agent that was permanently removed."""
        self._failures.pop(agent_id, None)
        self._until_s.pop(agent_id, None)

    def lift(self, agents: Iterable[str]) -> None:
        """End the exclusion of `agents` early, for use when no other agent is available."""
        for agent in agents:
            self._until_s.pop(agent, None)
