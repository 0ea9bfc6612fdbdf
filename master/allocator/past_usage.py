"""Index past resource usage by user and by role."""

from __future__ import annotations

from collections.abc import Mapping

from master.allocator.quantities import Quantities, add
from mesos_py.policy import ancestors


class Past:
    """The totals from a `PastUsage` event. An instance is falsy if there is no past usage.

    Attributes:
        of_owner: The past usage of each (role, user) pair.
        in_role: The past usage of each role, excluding its subroles.
        under_role: The past usage of each role, including its subroles.
    """

    def __init__(self, by_owner: Mapping[tuple[str, str], Quantities]) -> None:
        self.of_owner = by_owner
        self.in_role: dict[str, dict[str, int]] = {}
        self.under_role: dict[str, dict[str, int]] = {}
        for (role, _), amounts in by_owner.items():
            add(self.in_role.setdefault(role, {}), amounts)
        for role, amounts in self.in_role.items():
            for name in ancestors(role):
                add(self.under_role.setdefault(name, {}), amounts)

    def __bool__(self) -> bool:
        return bool(self.of_owner)


def with_past(held: Quantities, past: Quantities | None) -> Quantities:
    """Return the sum of current and past usage."""
    if not past:
        return held
    add(found := dict(held), past)
    return found
