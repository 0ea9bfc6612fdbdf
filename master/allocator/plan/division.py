"""Divide a supply among consumers by weighted max-min fairness, in whole units."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final

from master.allocator.plan.tree import RATIO_SCALE, Column, Node, Tree

# Amounts by leaf index, for each dimension. Missing leaves have 0.
type Table = list[dict[int, int]]

# The integer that stands for a dominant share of 1, or for a fraction of 1.
_WHOLE: Final = 10**15
_MAX_SEARCH_STEPS: Final = 24


@dataclass(slots=True)
class Rounding:
    """Rounding state shared by several `divide` calls, so that rounding errors do not add up.

    Attributes:
        grain: Each part is a multiple of this amount, unless the part meets a recipient's whole
            demand or is all that remains.
        has_some: Tests whether a recipient, by index, got anything in earlier calls.
        owed: Each recipient's accumulated rounding error: exact parts minus rounded parts.
    """

    grain: int = 1
    has_some: Callable[[int], bool] = lambda _: True
    owed: dict[int, float] = field(default_factory=dict)


def divide(
    amount: int, needs: Mapping[int, int], weights: Sequence[int], rounding: Rounding | None = None
) -> dict[int, int]:
    """Divide `amount` in proportion to positive weights, capping each entry at its `needs` value.

    Units left over from rounding go first to entries that would otherwise get nothing. They go next
    to the entries with the largest rounding remainder, including remainders from earlier calls. The
    lowest index wins a tie.
    """
    if sum(needs.values()) <= amount:
        return dict(needs)
    found = {}
    order = sorted(needs, key=lambda index: needs[index] / weights[index], reverse=True)
    total = sum(map(weights.__getitem__, order))
    while needs[index := order[-1]] * total <= amount * weights[index]:
        found[index] = needs[order.pop()]
        amount -= needs[index]
        total -= weights[index]
    rounding = rounding or Rounding()
    left, grain, owed, remainders = amount, rounding.grain, rounding.owed, []
    for index in order:
        grains, remainder = divmod(amount * weights[index], total * grain)
        found[index] = grains * grain
        left -= found[index]
        if remainder:
            owed[index] = owed.get(index, 0.0) + remainder / total
            remainders.append((bool(grains) or rounding.has_some(index), -owed[index], index))
    for _, _, index in sorted(remainders):
        if not left:
            break
        more = min(grain, left, needs[index] - found[index])
        found[index] += more
        owed[index] -= more
        left -= more
    return found


def divide_by_tier(
    amount: int,
    needs: Mapping[int, int],
    weights: Sequence[int],
    tiers: Sequence[int],
    rounding: Rounding | None = None,
) -> dict[int, int]:
    """Divide like `divide`, but satisfy lower tiers first."""
    by_tier: dict[int, dict[int, int]] = {}
    for index, need in needs.items():
        by_tier.setdefault(tiers[index], {})[index] = need
    found: dict[int, int] = {}
    for _, members in sorted(by_tier.items(), key=itemgetter(0)):
        part = divide(amount, members, weights, rounding)
        amount -= sum(part.values())
        found.update(part)
    return found


class Divider:
    """The rule by which a supply flows from a node of a tree to its leaves."""

    def __init__(self, tree: Tree, columns: Sequence[Column], *, by_ownership: bool) -> None:
        self._capacity = [max(1, column.capacity) for column in columns]
        self._flat = tree.plan.rules.share_level == "leaf"
        self._parents = [node.parent.index if node.parent else 0 for node in tree.nodes]
        self._weights, self._tiers = [], []
        for node in tree.nodes:
            if self._flat:
                weight, priority = round(node.fraction * _WHOLE), tree.priority_of(node)
            else:
                weight = round(node.settings.share_ratio * RATIO_SCALE)
                priority = node.settings.share_priority
            # Consumers without weight come last, and share equally.
            tier = -priority if weight else 2
            if by_ownership and weight:
                weight = self._size([column.owned[node.index] for column in columns])
                tier = tier if weight else 1
            self._weights.append(weight or 1)
            self._tiers.append(tier)

    def fill(self, node: Node, supply: Sequence[int], needs: Table, rounding: Rounding) -> Table:
        """Divide a supply among the leaves below `node` that are in `needs`.

        With several dimensions, each leaf gets a fraction of its need, and the weights apply to
        dominant shares. A leaf stops growing when a resource that it needs runs out.
        """
        if len(needs) == 1:
            return [self._spread(node, supply[0], needs[0], rounding)]
        leaves = set().union(*needs)
        sizes = {leaf: self._size([each.get(leaf, 0) for each in needs]) for leaf in sorted(leaves)}
        caps = dict(sizes)
        shares: dict[int, int] = {}
        exhausted = [dimension for dimension, amount in enumerate(supply) if amount <= 0]
        for _ in needs:
            caps.update((leaf, shares.get(leaf, 0)) for d in exhausted for leaf in needs[d])
            shares, exhausted = self._search(node, supply, needs, sizes, caps, shares)
            if not exhausted:
                break
        return _scaled(needs, sizes, shares)

    def _size(self, amounts: Sequence[int]) -> int:
        """Return the dominant share of a quantity, rounded up."""
        if len(amounts) == 1:
            return amounts[0]
        return max(
            -(-a * _WHOLE // total) for a, total in zip(amounts, self._capacity, strict=True)
        )

    def _search(
        self,
        node: Node,
        supply: Sequence[int],
        needs: Table,
        sizes: dict[int, int],
        caps: dict[int, int],
        start: dict[int, int],
    ) -> tuple[dict[int, int], list[int]]:
        """Raise the shares until a resource runs out. Return them and the exhausted dimensions."""

        def usage(shares: dict[int, int]) -> list[int]:
            return [sum(each.values()) for each in _scaled(needs, sizes, shares)]

        best, low, low_usage = start, sum(start.values()), usage(start)
        high, high_usage = sum(caps.values()), usage(caps)
        over = [d for d, amount in enumerate(supply) if high_usage[d] > amount]
        if not over:
            return dict(caps), []
        tightest = over[0]
        for step in range(_MAX_SEARCH_STEPS):
            # Usage is piecewise linear, so interpolation is exact once both ends are on one piece.
            part, tightest = min(
                ((supply[d] - low_usage[d]) / (high_usage[d] - low_usage[d]), d)
                for d in over
                if high_usage[d] > supply[d]
            )
            if high - low <= 1 or supply[tightest] - low_usage[tightest] <= len(sizes) // 4:
                break
            middle = low + max(1, int((high - low) * (0.5 if step % 3 == 2 else part)))
            shares = self._spread(node, middle, caps)
            used = usage(shares)
            if all(used[d] <= supply[d] for d in over):
                best, low, low_usage = shares, middle, used
            else:
                high, high_usage = middle, used
        return best, [tightest]

    def _spread(
        self, node: Node, amount: int, needs: dict[int, int], rounding: Rounding | None = None
    ) -> dict[int, int]:
        if sum(needs.values()) <= amount:
            return dict(needs)
        if self._flat:
            return divide_by_tier(amount, needs, self._weights, self._tiers, rounding)
        # The needs of the children of each branch, summed from the leaves up.
        below: dict[int, dict[int, int]] = {}
        parents = self._parents
        for leaf, need in needs.items():
            below.setdefault(parents[leaf], {})[leaf] = need
        for index in range(node.end - 1, node.index, -1):
            if index in below:
                below.setdefault(parents[index], {})[index] = sum(below[index].values())
        found, waiting = {}, [(node.index, amount)]
        while waiting:
            branch, amount = waiting.pop()
            parts = divide_by_tier(amount, below[branch], self._weights, self._tiers, rounding)
            for index, part in parts.items():
                if index not in below:
                    found[index] = part
                elif part:
                    waiting.append((index, part))
        return found


def _scaled(needs: Table, sizes: Mapping[int, int], shares: Mapping[int, int]) -> Table:
    """Return the part of each need that corresponds to its share, rounded to the nearest unit."""
    return [
        {
            leaf: (2 * need * shares[leaf] + sizes[leaf]) // (2 * sizes[leaf])
            for leaf, need in each.items()
            if leaf in shares
        }
        for each in needs
    ]
