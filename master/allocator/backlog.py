"""Detect when a role or framework that a cap has held back can receive more resources."""

from __future__ import annotations

from collections.abc import Callable

from master.allocator.quantities import Quantities


class Backlog[K]:
    """The lowest caps that each role or framework has had since it was held back.

    An entry that has used up its cap is not reconsidered until the cap rises above that minimum.
    `caps_of` returns an entry's current caps, and omits uncapped resources.
    """

    def __init__(self, caps_of: Callable[[K], Quantities]) -> None:
        self._caps_of = caps_of
        self._min_caps: dict[K, dict[str, int]] = {}
        self._grown: dict[K, None] = {}

    def record(self, key: K, caps: Quantities) -> None:
        """Record that `caps` withheld free resources from `key`."""
        minimum = self._min_caps.setdefault(key, {})
        for name, milli in caps.items():
            minimum[name] = min(milli, minimum.get(name, milli))

    def update(self) -> None:
        """Compare the current caps with the recorded minimums.

        Call this before each grant that may raise another role's cap. Caps only fall between such
        grants, so no minimum is missed.
        """
        for key, minimum in list(self._min_caps.items()):
            try:
                caps = self._caps_of(key)
            except Exception:  # The role's frameworks are skipped and retried later.
                continue
            if any(name not in caps or caps[name] > minimum[name] for name in minimum):
                del self._min_caps[key]
                self._grown[key] = None
            else:
                self._min_caps[key] = {name: caps[name] for name in minimum}

    def grown(self) -> list[K]:
        """Return and clear the entries whose caps have risen above their recorded minimum."""
        self.update()
        found, self._grown = list(self._grown), {}
        return found
