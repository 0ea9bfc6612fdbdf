"""Convert between a group's slots and its resources.

If all agents have the same proportions, a slot has one size and the conversion is exact. In a mixed
group, a slot may have 1 GB on one agent, and 16 GB and a GPU on another. Targets then use the mean
slot size.

Limits and ownership must not refuse a task that fits into its consumer's slots on some agent.
Limits are therefore converted with the largest slot size, and the capacity kept idle for an owner
with the smallest.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction

from master.allocator.plan.groups import Size
from master.allocator.plan.tree import UNLIMITED, Column
from master.allocator.quantities import Quantities


class Slots:
    """A converter between the slots of one resource group and amounts of resources.

    Args:
        shapes: The number of agents of each size.
        nominal: The slot size to assume while the group has no agents.

    Attributes:
        mean: The average amount of each resource in a slot.
        size: The amount of each resource that counts as one slot for reclaim and in reports.
    """

    def __init__(
        self, shapes: Mapping[Size, int], names: Iterable[str], nominal: Quantities
    ) -> None:
        self.count = sum(shape.slots * agents for shape, agents in shapes.items())
        self.mean: dict[str, Fraction] = {}
        self._least: dict[str, Fraction] = {}
        self._most: dict[str, Fraction] = {}
        for name in names:
            amounts = [Fraction(shape.scalars.get(name, 0), shape.slots) for shape in shapes]
            amounts = amounts or [Fraction(nominal.get(name, 0))]
            total = sum(shape.scalars.get(name, 0) * agents for shape, agents in shapes.items())
            self._least[name], self._most[name] = min(amounts), max(amounts)
            self.mean[name] = Fraction(total, self.count) if self.count else amounts[0]
        # Suppose that every slot has 1 CPU, but memory varies. CPUs then count the slots exactly,
        # so it is safe to assume the largest memory size. Without such a resource, use the mean.
        is_counted = any(0 < self._least[name] == most for name, most in self._most.items())
        self.size = self._most if is_counted else self.mean

    def count_in(self, name: str, milli: int) -> float:
        """Return how many slots an amount of one resource stands for."""
        size = self.size[name]
        return round(milli * size.denominator / size.numerator, 3) if size else 0.0

    def for_targets(self, name: str, slots: Column, capacity: int) -> Column:
        """Convert ownership and limits from slots to amounts of a resource, to compute targets."""
        mean, size = self.mean[name], self.size[name]
        return Column(
            name,
            capacity,
            owned=convert(slots.owned, mean),
            lend=convert(slots.lend, mean),
            borrow=convert(slots.borrow, size),
            share_limit=convert(slots.share_limit, size),
            limit=convert(slots.limit, size),
        )

    def for_hard_rules(self, column: Column, slots: Column) -> Column:
        """Return the ownership and limits to enforce, loosened to allow for mixed slot sizes.

        `column` must be a result of `for_targets`.
        """
        least, most = self._least[column.name], self._most[column.name]
        if least == most:
            return column
        # Ownership and lending assume the smallest slot size. If an owned or borrowed slot is
        # larger, the excess comes from the shared pools. Raise `share_limit` to allow for that.
        outside = [owned + borrow for owned, borrow in zip(slots.owned, slots.borrow, strict=True)]
        pooled = zip(convert(slots.share_limit, most), convert(outside, most - least), strict=True)
        return Column(
            column.name,
            column.capacity,
            owned=convert(slots.owned, least),
            lend=convert(slots.lend, least),
            borrow=convert(slots.borrow, most),
            share_limit=[min(limit + more, UNLIMITED) for limit, more in pooled],
            limit=convert(slots.limit, most),
        )


def convert(counts: Sequence[int], size: Fraction) -> list[int]:
    """Multiply numbers of slots by the amount in a slot. UNLIMITED stays as it is."""
    amount, parts = size.numerator, size.denominator
    return [UNLIMITED if count >= UNLIMITED else count * amount // parts for count in counts]
