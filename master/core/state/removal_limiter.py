"""Rate-limit how quickly agents are marked unreachable."""

from __future__ import annotations


class RemovalLimiter:
    """A FIFO queue that releases at most `count` agents per `per_s` seconds, evenly spaced.

    It is a token bucket of size one. If a fault makes all agents look dead, they are released one
    at a time, and those that recover can be discarded first. A `count` of 0 means no limit.
    """

    def __init__(self, count: int, per_s: float) -> None:
        self._interval_s = per_s / count if count else 0.0
        self._token_s = float("-inf")
        self._waiting: dict[str, str] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def __contains__(self, name: str) -> bool:
        return name in self._waiting

    def add(self, name: str, why: str) -> None:
        """Queue an agent unless it is already queued."""
        self._waiting.setdefault(name, why)

    def discard(self, name: str) -> None:
        self._waiting.pop(name, None)

    def postpone(self, until_s: float) -> None:
        """Release no agent before `until_s`."""
        self._token_s = max(self._token_s, until_s)

    def next_s(self) -> float | None:
        """Return the time of the next release, or None if the queue is empty."""
        return self._token_s if self._waiting else None

    def take(self, now_s: float) -> tuple[str, str] | None:
        """Pop the first agent and its reason, or return None if none may be released yet."""
        if not self._waiting or now_s < self._token_s:
            return None
        name = next(iter(self._waiting))
        self._token_s = now_s + self._interval_s
        return name, self._waiting.pop(name)
