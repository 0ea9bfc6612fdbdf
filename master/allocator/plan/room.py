"""Track how much more each consumer may hold without breaking a hard rule of the plan.

The hard rules are the limits, and that owned units stay idle unless they are lent. Ratios play no
part. Units are interchangeable, so the rules are inequalities over sums. What a leaf holds beyond
its ownership must come from a pool or, up to its borrow limit, from a lender that accepts it. For
each distinct set of lenders, the leaves that depend on that set alone must fit into the pools plus
what those lenders have idle. An update takes time linear in the number of such sets, usually two.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence

from master.allocator.plan.tree import UNLIMITED, Column, Node, Tree


class LenderSets:
    """The distinct sets of lenders from which leaf consumers may borrow. Set 0 is empty.

    Attributes:
        covering: By leaf index, the sets that include all of that leaf's lenders.
        containing: By leaf index, the sets in which that leaf is itself a lender.
    """

    def __init__(self, tree: Tree) -> None:
        everyone = 0
        for node in tree.borrowers:
            everyone |= node.lenders
        masks = list(dict.fromkeys((0, *(node.lenders for node in tree.borrowers), everyone)))
        numbers = {mask: number for number, mask in enumerate(masks)}
        supersets = [frozenset(numbers[m] for m in masks if m & own == own) for own in masks]
        self.count = len(masks)
        self.covering = [supersets[numbers[node.lenders]] for node in tree.nodes]
        self.containing: list[frozenset[int]] = [frozenset()] * len(tree.nodes)
        for node in tree.lenders:
            found = (numbers[mask] for mask in masks if mask >> node.index & 1)
            self.containing[node.index] = frozenset(found)


class Room:
    """The holdings of all leaves in one dimension, and the slack of each inequality.

    Attributes:
        held: By node index. The entries of branches are 0.
        slack: By lender set, what the pools and those lenders have left.
    """

    def __init__(self, tree: Tree, sets: LenderSets, column: Column, held: Sequence[int]) -> None:
        self.column = column
        self._sets = sets
        self._owners = [leaf.index for leaf in tree.leaves if column.owned[leaf.index]]
        self._is_unlimited = min(*column.limit, *column.share_limit) == UNLIMITED
        self._pool = column.capacity - sum(column.owned[leaf.index] for leaf in tree.leaves)
        self.slack = [self._pool] * sets.count
        # By lender set, what the lenders have left after the loans that share limits force.
        self._loan_slack = [0] * sets.count
        # By branch index, what counts against its limit and its share limit.
        self._used = dict.fromkeys((node.index for node in tree.branches), 0)
        self._pooled = dict(self._used)
        # Start from the state in which nothing is idle, pooled or borrowed.
        self.held = [0] * len(tree.nodes)
        for leaf in tree.leaves:
            self.held[leaf.index] = owned = column.owned[leaf.index]
            for branch in leaf.capped:
                self._used[branch.index] += owned
            self.change(leaf, held[leaf.index] - owned)

    def copy(self) -> Room:
        """Return an independent copy."""
        made = copy.copy(self)
        made.held, made.slack = list(self.held), list(self.slack)
        made._loan_slack = list(self._loan_slack)
        made._used, made._pooled = dict(self._used), dict(self._pooled)
        return made

    def change(self, leaf: Node, delta: int) -> None:
        """Account for a change of a leaf's holdings."""
        index, column, slack = leaf.index, self.column, self.slack
        before = self.held[index] - column.owned[index]
        after = before + delta
        self.held[index] += delta
        idle = borrowed = 0
        if (before < 0 or after < 0) and (lend := column.lend[index]):
            # Fast path: most lenders lend all of their idle resources, so the change does not have
            # to be clamped to the lend limit.
            is_all_lent = -lend <= before <= 0 and -lend <= after <= 0
            idle = -delta if is_all_lent else min(max(-after, 0), lend) - min(max(-before, 0), lend)
            for number in self._sets.containing[index]:
                slack[number] += idle
                self._loan_slack[number] += idle
        before, after = before if before > 0 else 0, after if after > 0 else 0
        if before != after and (borrow := column.borrow[index]):
            borrowed, forced, share_limit = after - before, 0, column.share_limit[index]
            if before > borrow or after > borrow:
                borrowed = min(after, borrow) - min(before, borrow)
            if before > share_limit or after > share_limit:
                forced = max(after, share_limit) - max(before, share_limit)
            for number in self._sets.covering[index]:
                slack[number] -= borrowed
                self._loan_slack[number] -= forced
        if pooled := after - before - borrowed:
            for number in range(len(slack)):
                slack[number] -= pooled
        for branch in leaf.capped:
            # Idle units that are not lent count as used, so that their owner can always take them.
            self._used[branch.index] += after - before - idle
            self._pooled[branch.index] += pooled

    def used(self, node: Node) -> int:
        """Return the usage that counts against a consumer's limit.

        `node` must be a leaf, or a parent consumer that has a limit.
        """
        return self._used[node.index] if node.children else self.held[node.index]

    def is_drained(self) -> bool:
        """Return whether nothing is left in the shared pools or available from lenders."""
        return max(self.slack) <= 0

    def idle_owners(self) -> set[int]:
        """Return the indexes of the leaf consumers that hold less than they own."""
        return {index for index in self._owners if self.held[index] < self.column.owned[index]}

    def allows(self, leaf: Node, amount: int) -> bool:
        """Return whether a consumer may take `amount`. Plans without limits take a fast path."""
        return (self._is_unlimited and amount <= min(self.slack)) or amount <= self.available(leaf)

    def available(self, leaf: Node, limits: Mapping[int, int] | None = None) -> int:
        """Return how much more of this resource a leaf consumer may hold.

        `limits`, by node index, overrides the limits of the consumer and of its limited ancestors.
        """
        index, column, slack = leaf.index, self.column, self.slack
        limit = limits or column.limit
        held = self.held[index]
        excess = held - column.owned[index]
        kept = returned = lendable = 0
        containing = self._sets.containing[index]
        if excess < 0:
            returned = lendable = min(-excess, column.lend[index])
            kept, excess = -excess - lendable, 0
            for number in containing:
                # In a shortage, the owner's demand comes before the idle units of other owners.
                unused = min(slack[number] - min(self._pool, 0), self._loan_slack[number])
                returned = max(0, min(returned, unused))
        borrow_left = max(0, column.borrow[index] - excess)
        more = 0
        if returned == lendable:
            share_left = max(0, column.share_limit[index] - excess)
            more = column.share_limit[index] + column.borrow[index] - excess
            covering = self._sets.covering[index]
            for number, left in enumerate(slack):
                withdrawn = lendable if number in containing else 0
                if number in covering:
                    loans = max(0, self._loan_slack[number] - withdrawn)
                    more = min(more, left - withdrawn, share_left + loans)
                else:
                    more = min(more, max(0, left - withdrawn) + borrow_left)
        for branch in leaf.capped:
            pooled = column.share_limit[branch.index] - self._pooled[branch.index]
            unused = max(0, limit[branch.index] - self._used[branch.index])
            more = min(more, borrow_left + max(0, pooled), unused - returned)
            returned = min(returned, unused)
        return max(0, min(kept + returned + max(0, more), limit[index] - held))
