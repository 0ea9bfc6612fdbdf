"""Detect when a role that was constrained by quota can receive more resources."""

from __future__ import annotations

from master.allocator.quota import Quota


class Backlog:
    """The lowest quota caps seen by each constrained role since it was constrained.

    Caps are tracked separately for shared and dedicated agents. A role that has used up its cap is
    not reconsidered until the cap rises above the recorded minimum.
    """

    def __init__(self) -> None:
        self._min_caps: dict[tuple[str, bool], dict[str, int]] = {}
        # Roles whose caps have risen.
        self._grown: dict[str, None] = {}

    def clear(self) -> None:
        self._min_caps.clear()
        self._grown.clear()

    def record(self, role: str, own: bool, name: str, maximum: int) -> None:
        """Record that quota capped the role at `maximum` of a free resource."""
        minimum = self._min_caps.setdefault((role, own), {})
        minimum[name] = min(maximum, minimum.get(name, maximum))

    def update(self, quota: Quota) -> None:
        """Compare the current caps with the recorded minimums.

        Call this before each grant that may raise another role's cap. Caps only fall between such
        grants, so no minimum is missed.
        """
        for key in list(self._min_caps):
            try:
                caps = quota.caps(*key)
            except Exception:  # The role's frameworks are skipped and retried later.
                continue
            minimum = self._min_caps[key]
            if any(name not in caps or caps[name].maximum > minimum[name] for name in minimum):
                del self._min_caps[key]
                self._grown[key[0]] = None
                continue
            for name in minimum:
                minimum[name] = min(minimum[name], caps[name].maximum)

    def grown(self, quota: Quota) -> list[str]:
        """Return and clear the roles whose caps have risen above their recorded minimum."""
        self.update(quota)
        found = list(self._grown)
        self._grown.clear()
        return found
