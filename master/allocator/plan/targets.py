"""Compute how much each consumer should hold.

Targets depend only on the plan, the capacity and the demand, not on current holdings. Nothing about
loans is stored, so a new leader computes the same targets. There are three steps:

1. Own: each leaf gets its demand, up to what it owns.
2. Share: each branch divides what it owns beyond its children, and passes the rest to its parent.
   The root divides what nobody owns.
3. Borrow: idle owned units go to borrowers in the lender's branch first, then one level up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from operator import sub

from master.allocator.plan.division import Divider, Rounding, Table, divide, divide_by_tier
from master.allocator.plan.model import UNPLANNED
from master.allocator.plan.tree import UNLIMITED, Column, Node, Tree


@dataclass(slots=True)
class Target:
    """The result in one dimension, by node index. The entries of branches are 0.

    `total` is the sum of `own`, `share` and `borrow`. `kept` is idle and not available for lending.
    """

    want: Sequence[int]
    own: list[int]
    share: list[int]
    borrow: list[int]
    lent: list[int]
    kept: list[int]
    total: list[int]


class Calculator:
    """The target function of one tree at one capacity."""

    def __init__(self, tree: Tree, columns: Sequence[Column]) -> None:
        self._tree = tree
        self._columns = columns
        self._top = tree.root.children
        self._unplanned = tree.by_path[UNPLANNED].index
        self._pools = self._loans = Divider(tree, columns, by_ownership=False)
        if tree.plan.rules.borrow_split == "ownership":
            self._loans = Divider(tree, columns, by_ownership=True)
        by_rank = tree.plan.rules.shortage == "rank"
        self._ranks = [node.settings.rank if by_rank else 0 for node in tree.nodes]
        self._capped = [
            node
            for node in tree.branches
            if node.settings.limit is not None or node.settings.share_limit is not None
        ]

    def compute(
        self, wants: Sequence[Sequence[int]], grain: int = 1, first: Sequence[int] = ()
    ) -> list[Target]:
        """Return the consumers' target allocations, one `Target` for each counted resource.

        Args:
            wants: For each resource, the demand by node index.
            grain: The unit that targets are rounded to, if only one resource is counted.
            first: The task size of the roles that the plan does not list. The default is `grain`.
        """
        fitted = self._fit(wants)
        steps = [self._own(*each, grain) for each in zip(self._columns, fitted, strict=True)]
        targets, nodes = [target for target, _, _ in steps], self._tree.nodes
        rounding = Rounding(grain, lambda i: any(targets[0].total[i : nodes[i].end]))
        floor = self._unplanned_floor(fitted, first or [grain] * len(wants))
        self._share(targets, [pools for _, _, pools in steps], rounding, floor)
        if self._tree.borrowers:
            self._borrow(targets, [lendable for _, lendable, _ in steps], rounding, floor)
        for target, want in zip(targets, wants, strict=True):
            target.want = want
        return targets

    def above_floors(
        self, wants: Sequence[Sequence[int]], floors: Table, grain: int, first: Sequence[int]
    ) -> list[Target]:
        """Compute the targets, giving each leaf consumer at least its minimum in `floors`.

        The whole minimum is set aside, even if the consumer's demand is lower.
        """
        targets = self.compute(wants, grain, first)
        raised = [
            {index: floor for index, floor in each.items() if target.total[index] < floor}
            for target, each in zip(targets, floors, strict=True)
        ]
        if not any(raised):
            return targets
        columns, others = [], [list(each) for each in wants]
        for column, want, each in zip(self._columns, others, raised, strict=True):
            left = column.capacity
            for index, floor in each.items():
                # Meet the minimum from the consumer's owned resources first. Otherwise those
                # resources would be lent out, or set aside in addition to the minimum.
                want[index] = min(floor, column.owned[index])
                left -= floor - want[index]
            columns.append(replace(column, capacity=max(0, left)))
        targets = Calculator(self._tree, columns).compute(others, grain, first)
        for column, target, demand, each in zip(columns, targets, wants, raised, strict=True):
            target.want = demand
            for index, floor in each.items():
                total = target.total[index] = min(floor, demand[index], column.limit[index])
                target.own[index] = min(target.own[index], total)
                target.share[index], target.borrow[index] = total - target.own[index], 0
        return targets

    def _unplanned_floor(self, wants: Sequence[Sequence[int]], first: Sequence[int]) -> list[int]:
        """Return the minimum target, one task, for the roles that the plan does not list.

        In a small group, the share ratio alone would give those roles nothing. There is no minimum
        if the task is larger than an equal share of the group.
        """
        if not any(want[self._unplanned] for want in wants):
            return []
        busy = sum(any(want[each.index : each.end]) for want in wants[:1] for each in self._top)
        pairs = zip(first, self._columns, strict=True)
        return list(first) if all(units * busy <= c.capacity for units, c in pairs) else []

    def _fill(
        self,
        divider: Divider,
        node: Node,
        supply: Sequence[int],
        needs: Table,
        rounding: Rounding,
        lacking: Sequence[int],
    ) -> Table:
        """Divide `supply`, ensuring that roles outside the plan get their minimum of one task."""
        index = self._unplanned
        if not lacking or not any(index in each for each in needs):
            return divider.fill(node, supply, needs, rounding)
        parts = divider.fill(node, supply, needs, replace(rounding, owed=dict(rounding.owed)))
        first = [
            max(0, min(units, amount, each.get(index, 0)))
            for units, amount, each in zip(lacking, supply, needs, strict=True)
        ]
        if all(part.get(index, 0) >= units for part, units in zip(parts, first, strict=True)):
            return divider.fill(node, supply, needs, rounding)
        others = [{i: need for i, need in each.items() if i != index} for each in needs]
        parts = divider.fill(node, list(map(sub, supply, first, strict=False)), others, rounding)
        return [part | {index: units} for part, units in zip(parts, first, strict=True)]

    def _lacking(self, targets: list[Target], floor: Sequence[int]) -> list[int]:
        return list(
            map(sub, floor, (each.total[self._unplanned] for each in targets), strict=False)
        )

    def _fit(self, wants: Sequence[Sequence[int]]) -> Sequence[Sequence[int]]:
        """Scale down each demand that exceeds the capacity or its limit, keeping its proportions.

        A GPU limit does not scale the other resources, because some of the consumer's tasks may use
        no GPUs.
        """
        if len(wants) == 1:
            return wants
        fitted = [list(each) for each in wants]
        for column, amounts in zip(self._columns, fitted, strict=True):
            for index, amount in enumerate(amounts):
                most = column.capacity
                if column.name in ("cpus", "mem"):
                    most = min(most, column.limit[index])
                if amount > most > 0:
                    for each in fitted:
                        each[index] = -(-each[index] * most // amount)
        return fitted

    def _own(
        self, column: Column, want: Sequence[int], grain: int
    ) -> tuple[Target, dict[int, int], dict[int, int]]:
        """Run step 1. Return the target so far, what each leaf can lend, and each branch's pool."""
        tree, owned, left = self._tree, column.owned, column.capacity
        owners = [leaf.index for leaf in tree.leaves if owned[leaf.index]]
        own = {i: min(want[i], owned[i], column.limit[i]) for i in owners}
        lendable = {i: min(owned[i] - own[i], column.lend[i]) for i in owners}
        kept = {i: owned[i] - own[i] - lendable[i] for i in owners}
        # In a shortage, demand is served first, and pools get what is left.
        for amounts in (own, kept, lendable):
            if sum(amounts.values()) > left:
                amounts.update(divide_by_tier(left, amounts, owned, self._ranks, Rounding(grain)))
            left -= sum(amounts.values())
        pools = {}
        for node in tree.branches[:-1]:
            if owned[node.index]:
                private = owned[node.index] - sum(owned[each.index] for each in node.children)
                pools[node.index] = max(0, min(left, private))
                left -= pools[node.index]
        pools[0] = left
        target = Target(want, *([0] * len(tree.nodes) for _ in range(6)))
        for index in owners:
            target.own[index] = target.total[index] = own[index]
            target.kept[index] = kept[index]
        return target, {i: amount for i, amount in lendable.items() if amount}, pools

    def _share(
        self,
        targets: list[Target],
        pools: list[dict[int, int]],
        rounding: Rounding,
        floor: Sequence[int],
    ) -> None:
        for node in self._tree.branches:
            supply = [each.get(node.index, 0) for each in pools]
            if not any(supply):
                continue
            needs = self._needs(targets, node, -1, lambda c, t: (c.share_limit, t.share))
            self._apply_caps(self._pools, targets, needs, rounding, sharing=True)
            lacking = self._lacking(targets, floor)
            parts = self._fill(self._pools, node, supply, needs, rounding, lacking)
            for target, part, amount, each in zip(targets, parts, supply, pools, strict=True):
                _credit(target, target.share, part)
                if node.parent is not None:
                    unused = amount - sum(part.values())
                    each[node.parent.index] = each.get(node.parent.index, 0) + unused

    def _borrow(
        self, targets: list[Target], lendable: Table, rounding: Rounding, floor: Sequence[int]
    ) -> None:
        for node in self._tree.branches:
            # Lenders that accept the same borrowers lend together, the most selective first.
            classes: dict[int, list[int]] = {}
            subtree = node.mask
            for lender in self._tree.nodes[node.index : node.end]:
                if lender.borrowers and any(each.get(lender.index) for each in lendable):
                    classes.setdefault(lender.borrowers & subtree, []).append(lender.index)
            for borrowers in sorted(filter(None, classes), key=int.bit_count):
                offers = [
                    {i: each[i] for i in classes[borrowers] if each.get(i)} for each in lendable
                ]
                needs = self._needs(targets, node, borrowers, lambda c, t: (c.borrow, t.borrow))
                self._apply_caps(self._loans, targets, needs, rounding, sharing=False)
                supply = [sum(each.values()) for each in offers]
                lacking = self._lacking(targets, floor)
                parts = self._fill(self._loans, node, supply, needs, rounding, lacking)
                for target, part, offer, left in zip(targets, parts, offers, lendable, strict=True):
                    _credit(target, target.borrow, part)
                    weights = [0] * node.end
                    for index, amount in offer.items():
                        weights[index] = amount
                    lent = divide(sum(part.values()), offer, weights, Rounding(rounding.grain))
                    for index, amount in lent.items():
                        target.lent[index] += amount
                        left[index] -= amount

    def _needs(
        self,
        targets: list[Target],
        node: Node,
        eligible: int,
        bound: Callable[[Column, Target], tuple[Sequence[int], Sequence[int]]],
    ) -> Table:
        """Return the unmet demand of the leaves below a node that are in the `eligible` mask.

        `bound` selects the limit on the current step and what has been counted against it.
        """
        found = []
        for column, target in zip(self._columns, targets, strict=True):
            maximum, taken = bound(column, target)
            want, total, limit = target.want, target.total, column.limit
            needs = {}
            for i in range(node.index, node.end):
                if want[i] > total[i] and eligible >> i & 1:
                    need = min(want[i], limit[i], column.capacity) - total[i]
                    if (need := min(need, maximum[i] - taken[i])) > 0:
                        needs[i] = need
            found.append(needs)
        return found

    def _apply_caps(
        self,
        divider: Divider,
        targets: list[Target],
        needs: Table,
        rounding: Rounding,
        *,
        sharing: bool,
    ) -> None:
        """Reduce the needs below each limited branch to what its limit has left."""
        for node in self._capped:
            span = slice(node.index, node.end)
            inside = [
                {i: n for i, n in each.items() if node.index < i < node.end} for each in needs
            ]
            left = []
            for column, target in zip(self._columns, targets, strict=True):
                room = column.limit[node.index] - sum(target.total[span]) - sum(target.kept[span])
                pooled = column.share_limit[node.index] - sum(target.share[span])
                left.append(max(0, min(room, pooled if sharing else UNLIMITED)))
            parts = divider.fill(node, left, inside, replace(rounding, owed=dict(rounding.owed)))
            for each, before, part in zip(needs, inside, parts, strict=True):
                for index in before:
                    del each[index]
                each.update((index, amount) for index, amount in part.items() if amount)


def _credit(target: Target, step: list[int], part: dict[int, int]) -> None:
    for index, amount in part.items():
        step[index] += amount
        target.total[index] += amount
