"""An eviction order for bounded collections that is fair among users."""

from __future__ import annotations

from collections import Counter, OrderedDict


class FairOrder[K]:
    """An eviction order that picks the oldest key of the user with the highest total weight."""

    def __init__(self) -> None:
        self._users: dict[K, str] = {}
        self._weights: dict[str, OrderedDict[K, int]] = {}
        self._totals: Counter[str] = Counter()

    def add(self, key: K, user: str, weight: int = 1) -> None:
        """Make `key` the user's newest key."""
        if key in self._users:
            self._remove(key)
        self._users[key] = user
        self._weights.setdefault(user, OrderedDict())[key] = weight
        self._totals[user] += weight

    def pop(self) -> K:
        """Remove and return the next key to evict."""
        key = next(iter(self._weights[max(self._totals, key=self._totals.__getitem__)]))
        self._remove(key)
        return key

    def _remove(self, key: K) -> None:
        user = self._users.pop(key)
        self._totals[user] -= self._weights[user].pop(key)
        if not self._weights[user]:
            del self._weights[user], self._totals[user]
