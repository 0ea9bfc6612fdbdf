"""Detect when a role that was constrained by quota can receive more resources."""

from __future__ import annotations

from master.allocator.quota import Quota


class Backlog:
    """The lowest quota caps seen by each constrained role since it was constrained.

    Caps are tracked separately for shared and dedicated agents. A role that has used up its cap is
    not reconsidered until the cap rises above the recorded minimum.
    """

    def __init__(self) -> None:
        self._least: dict[tuple[str, bool], dict[str, int]] = {}
        # Roles whose caps have risen.
        self._grown: dict[str, None] = {}

    def clear(self) -> None:
        self._least.clear()
        self._grown.clear()

    def note(self, role: str, own: bool, name: str, most: int) -> None:
        """Record that quota capped the role at `most` of a free resource."""
        least = self._least.setdefault((role, own), {})
        least[name] = min(most, least.get(name, most))

    def follow(self, quota: Quota) -> None:
        """Compare the current caps with the recorded minimums.

        Call this before each grant that may raise another role's cap. Caps only fall between such
        grants, so no minimum is missed.
        """
        for key in list(self._least):
            try:
                caps = quota.caps(*key)
            except Exception:  # The role's frameworks are skipped and retried later.
                continue
            least = self._least[key]
            if any(name not in caps or caps[name].most > least[name] for name in least):
                del self._least[key]
                self._grown[key[0]] = None
                continue
            for name in least:
                least[name] = min(least[name], caps[name].most)

    def grown(self, quota: Quota) -> list[str]:
        """Return and clear the roles whose caps have risen above their recorded minimum."""
        self.follow(quota)
        found = list(self._grown)
        self._grown.clear()
        return found
