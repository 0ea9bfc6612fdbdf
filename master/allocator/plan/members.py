"""Divide a consumer's units among its frameworks, as `drf` would among their roles."""

from __future__ import annotations

from collections.abc import Mapping

from master.allocator.plan.book import Pair
from master.allocator.plan.division import divide
from master.allocator.plan.groups import Vector
from master.allocator.plan.tree import RATIO_SCALE
from master.allocator.roles import Roster


def split(amount: Vector, wants: Mapping[Pair, Vector], roster: Roster) -> dict[Pair, Vector]:
    """Divide each dimension by weighted max-min fairness along the role tree."""
    parts = [
        _split(units, {pair: want[d] for pair, want in wants.items() if want[d] > 0}, roster, 1)
        for d, units in enumerate(amount)
    ]
    return {pair: tuple([each.get(pair, 0) for each in parts]) for pair in wants}


def _split(amount: int, needs: dict[Pair, int], roster: Roster, depth: int) -> dict[Pair, int]:
    if sum(needs.values()) <= amount:
        return needs
    # The frameworks of the parent role itself compete as one subrole, named "".
    by_role: dict[str, dict[Pair, int]] = {}
    for pair, need in needs.items():
        names = pair[1].split("/")
        by_role.setdefault("/".join(names[:depth]) if depth <= len(names) else "", {})[pair] = need
    totals = {number: sum(each.values()) for number, each in enumerate(by_role.values())}
    parts = divide(amount, totals, [_weight(roster, role) for role in by_role])
    found: dict[Pair, int] = {}
    for number, (role, members) in enumerate(by_role.items()):
        if role:
            found.update(_split(parts[number], members, roster, depth + 1))
        else:
            equal = divide(parts[number], dict(enumerate(members.values())), [1] * len(members))
            found.update((pair, equal[index]) for index, pair in enumerate(members))
    return found


def _weight(roster: Roster, role: str) -> int:
    known = roster.roles.get(role)
    weight = known.policy.weight if known is not None else 1.0
    return max(1, round(min(weight, 1e12) * RATIO_SCALE))
