"""Running totals of the storage that each owner uses, so that a check needs no scan."""

from __future__ import annotations

from collections import Counter, OrderedDict


class Budget[K]:
    """The storage bytes charged for each key, grouped by owner and ordered oldest first."""

    def __init__(self) -> None:
        self.total = 0
        self.by_owner: Counter[str] = Counter()
        self._charges: dict[str, OrderedDict[K, int]] = {}
        self._owners: dict[K, str] = {}

    def __contains__(self, key: K) -> bool:
        return key in self._owners

    def add(self, owner: str, key: K, size: int) -> None:
        """Charge `size` bytes to an owner for a key, replacing any earlier charge for the key."""
        self.discard(key)
        self._owners[key] = owner
        self._charges.setdefault(owner, OrderedDict())[key] = size
        self.by_owner[owner] += size
        self.total += size

    def discard(self, key: K) -> None:
        """Remove the charge for a key, if there is one."""
        if (owner := self._owners.pop(key, None)) is None:
            return
        size = self._charges[owner].pop(key)
        self.by_owner[owner] -= size
        self.total -= size
        if not self._charges[owner]:
            del self._charges[owner], self.by_owner[owner]

    def oldest(self, owner: str | None = None) -> K:
        """Return an owner's oldest key. `owner` defaults to the owner that uses the most bytes."""
        return next(iter(self._charges[owner or self.by_owner.most_common(1)[0][0]]))
