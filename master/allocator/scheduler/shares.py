"""Compute fair shares by dividing resources by role, then by user, then by framework.

Each resource is divided separately by weighted max-min fairness: no node of the tree gets more than
its demand, and the unused amount goes to its siblings. A guarantee is a role's minimum share.
Guarantees and active advance reservations are set aside even while their role is idle.

With `--usage-half-life`, each node gets a second share, computed so that current plus past usage is
fair. A node may preempt others only up to its smaller share, and is protected from preemption up to
its larger share. Past usage thus affects who gets free resources, but never causes a preemption.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from master.allocator import past_usage
from master.allocator.plan.division import divide
from master.allocator.plan.tree import RATIO_SCALE
from master.allocator.quantities import Quantities, add, covers, dominant, least, subtract, times_in
from master.allocator.roles import Roster
from mesos_py.policy import DEFAULT_POLICY, ancestors, is_under

# Comparisons with a fair share allow for this factor of rounding error.
SHARE_TOLERANCE: Final = 1.0001


class Key(NamedTuple):
    """The identity of a node in a `ShareTree`.

    A "members" node groups the direct frameworks of a role that has subroles. That node competes
    with the subroles as one sibling of weight 1. Under a resource plan, `consumer` is the path of
    the leaf consumer.
    """

    kind: Literal["root", "consumer", "role", "members", "user", "framework"]
    consumer: str = ""
    role: str = ""
    name: str = ""


@dataclass(slots=True, eq=False)
class Node:
    """A consumer, role, user or framework in a `ShareTree`, with the totals of its subtree.

    Attributes:
        held: The resources in use, including tasks that this scheduling pass has just placed.
            Offers are excluded.
        placed: The part of `held` that is newly placed. It is ignored when deciding whether the
            node may lose running tasks. Except in user nodes, `placed` omits the tasks for which an
            earlier pass preempted.
        want: The demand, including `held`.
        lent: The CPUs in `held` that belong to lending tasks.
        reserved: The total of a role's active and imminent advance reservations.
        protected: The amount that is safe from fair-share preemption, or None to use `share`. With
            past usage, this is the larger of the shares computed with and without it.
    """

    key: Key
    weight: float = 1.0
    priority: int = 0
    guarantee: Quantities = field(default_factory=dict)
    limit: Quantities = field(default_factory=dict)
    children: list[Node] = field(default_factory=list)
    held: dict[str, int] = field(default_factory=dict)
    placed: dict[str, int] = field(default_factory=dict)
    want: dict[str, int] = field(default_factory=dict)
    share: Quantities = field(default_factory=dict)
    lent: dict[str, int] = field(default_factory=dict)
    reserved: Quantities = field(default_factory=dict)
    past: Quantities | None = None
    protected: Quantities | None = None

    def running(self, name: str) -> int:
        """Return how much of a resource is held by tasks that have started and are not lending."""
        return self.held.get(name, 0) - self.placed.get(name, 0) - self.lent.get(name, 0)

    def protected_share(self, name: str) -> int:
        """Return how much of a resource the node may hold without being above its share."""
        return (self.share if self.protected is None else self.protected).get(name, 0)

    def units_within_share(self, size: Quantities) -> int:
        """Return how many more tasks of `size` fit within this node's fair share."""
        return times_in({n: self.share.get(n, 0) - self.held.get(n, 0) for n in size}, size)

    def is_short_of_share(self, size: Quantities, without: int = 0) -> bool:
        """Return whether the node is below its fair share in every resource that `size` names.

        `without` is a number of tasks of that size to leave out of the node's usage.
        """
        return all(
            (self.held.get(name, 0) - without * milli) * SHARE_TOLERANCE + self.unused_below(name)
            < self.share.get(name, 0)
            for name, milli in size.items()
        )

    def excess(self, name: str) -> int:
        """Return how far the running tasks exceed the protected share of a resource, or 0.

        Newly placed tasks may never start, so they must not get a running task killed. The unused
        guarantees of subroles count as taken, because the role's other tasks cannot use them.
        """
        taken, share = self.running(name) + self.unused_below(name), self.protected_share(name)
        return taken - share if taken > share * SHARE_TOLERANCE else 0

    def usage_of(self, amounts: Quantities, capacity: Quantities) -> float:
        """Return the weighted dominant share of `amounts`, beyond what a plan's consumer owns."""
        owned = self.guarantee if self.key.kind == "consumer" else {}
        return dominant(subtract(amounts, owned), capacity) / self.weight

    def units_within_guarantee(self, size: Quantities) -> int:
        """Return how many more tasks fit the guarantee, ignoring resources that it does not name.

        A subrole's unused guarantee is not available to the rest of the role.
        """
        named = {name: milli for name, milli in size.items() if name in self.guarantee}
        left = {n: self.guarantee[n] - self.held.get(n, 0) - self.unused_below(n) for n in named}
        return times_in(left, named) if named else 0

    def unused_below(self, name: str) -> int:
        """Return how much of a resource is guaranteed to subroles that do not use it."""
        return sum(
            max(each.guarantee.get(name, 0) - each.held.get(name, 0), each.unused_below(name))
            for each in self.children
            if each.key.kind == "role"
        )

    def holds_any(self, names: Iterable[str]) -> bool:
        return any(self.held.get(name, 0) > 0 for name in names)

    def is_within_guarantee(self, names: Iterable[str]) -> bool:
        """Return whether usage is within the guarantee for each of `names` that is guaranteed.

        The result is false if none of the resources is guaranteed.
        """
        named = [name for name in names if name in self.guarantee]
        taken = {name: self.held.get(name, 0) + self.unused_below(name) for name in named}
        return bool(named) and covers(self.guarantee, taken)

    def demand(self, name: str, *, keep_idle: bool = True) -> int:
        """Return the node's demand for a resource, capped by its own and its subroles' limits.

        With `keep_idle`, the guarantees of subroles count as demand even while unused.
        """
        wanted = self.want.get(name, 0)
        if self.children and self.key.kind not in ("members", "user"):
            wanted = sum(
                max(each.demand(name, keep_idle=keep_idle), each.floor(name) if keep_idle else 0)
                for each in self.children
            )
        return min(wanted, self.limit.get(name, wanted))

    def floor(self, name: str) -> int:
        """Return the node's minimum share of a resource.

        The minimum is the largest of its guarantee, its advance reservations, and the sum of its
        subroles' minimums.
        """
        below = sum(child.floor(name) for child in self.children if child.key.kind == "role")
        return max(self.guarantee.get(name, 0), self.reserved.get(name, 0), below)


class ShareTree:
    """The fair shares of the roles, users and frameworks on one set of agents.

    Args:
        unfair: The scarce resources, which do not count towards `usage`.
        consumer_of: Under a plan, returns the node of the consumer that a role is charged to.
    """

    def __init__(
        self,
        roster: Roster,
        capacity: Quantities,
        unfair: Collection[str],
        consumer_of: Callable[[str], Node] | None = None,
    ) -> None:
        self.capacity = capacity
        self.root = Node(Key("root"))
        self.nodes: dict[Key, Node] = {}
        self._roster = roster
        self._unfair = unfair
        self._counted = {name: milli for name, milli in capacity.items() if name not in unfair}
        self._consumer_of = consumer_of
        self._paths: dict[tuple[str, str], list[Node]] = {}

    def empty_copy(self, capacity: Quantities) -> ShareTree:
        """Return an empty tree with the same role policies, for dividing a different capacity."""
        return ShareTree(self._roster, capacity, self._unfair, self._consumer_of)

    def knows(self, framework_id: str, role: str) -> bool:
        return (framework_id, role) in self._paths

    def path(self, framework_id: str, role: str) -> list[Node]:
        """Return the nodes from the top down to a framework, adding them if they are new.

        The last node is the framework, and the one before it the user.
        """
        found = self._paths.get((framework_id, role))
        if found is None:
            row, found = self._roster.row(framework_id), self.role_path(role)
            consumer = found[0].key.consumer
            known = self._roster.tree.get(role)
            if known is not None and known.children:
                found.append(self._child(found[-1], Node(Key("members", consumer, role))))
            user = (row.user if row is not None else "") or framework_id
            priority = row.priority if row is not None else 0
            for key in (
                Key("user", consumer, role, user),
                Key("framework", consumer, role, framework_id),
            ):
                found.append(self._child(found[-1], Node(key, priority=priority)))
            found[-2].priority = max(found[-2].priority, priority)
            self._paths[framework_id, role] = found
        return found

    def role_path(self, role: str) -> list[Node]:
        """Return the nodes from the top down to a role, adding them if they are new."""
        found = [self._child(self.root, self._consumer_of(role))] if self._consumer_of else []
        consumer = found[0].key.consumer if found else ""
        for name in reversed(ancestors(role)):
            known = self._roster.tree.get(name)
            policy = known.policy if known is not None else DEFAULT_POLICY
            if consumer and policy.is_default and is_under(consumer, name):
                continue  # The plan has divided this level already.
            node = self.nodes.get(key := Key("role", consumer, name)) or Node(
                key, policy.weight, policy.priority, policy.guarantee, policy.limit
            )
            found.append(self._child(found[-1] if found else self.root, node))
        return found

    def _child(self, parent: Node, node: Node) -> Node:
        known = self.nodes.get(node.key)
        if known is None:
            known = self.nodes[node.key] = node
            parent.children.append(node)
            if past := self._roster.past:
                kind, _, role, user = node.key
                by_role = {"role": past.under_role, "members": past.in_role}.get(kind, {})
                node.past = past.of_owner.get((role, user)) if kind == "user" else by_role.get(role)
        return known

    def add(self, framework_id: str, role: str, held: Quantities, want: Quantities) -> None:
        """Add usage and demand to a framework's node and to all of that node's ancestors."""
        for node in self.path(framework_id, role):
            add(node.held, held)
            add(node.want, want)

    def usage(self, node: Node, *, with_past: bool = True) -> float:
        """Return the largest fraction of a resource that a node holds, divided by its weight."""
        held = past_usage.with_past(node.held, node.past) if with_past else node.held
        return dominant(held, self._counted) / node.weight

    def divide(
        self, node: Node, amounts: Quantities, *, keep_idle: bool = True, with_past: bool = True
    ) -> None:
        """Set a node's fair share to `amounts`, and divide that share among its descendants.

        If `keep_idle` is false, a role's guarantee is set aside only up to the role's demand.
        """
        for each, share in _shares(node, amounts, keep_idle=keep_idle, with_past=False):
            each.share = share
        if with_past and self._roster.past:
            for each, share in _shares(node, amounts, keep_idle=keep_idle, with_past=True):
                plain = dict(each.share)
                each.protected = plain | {n: max(m, plain.get(n, 0)) for n, m in share.items()}
                each.share = dict.fromkeys(plain, 0) | least(plain, share)
            for user in (each for each in _below(node) if each.key.kind == "user"):
                # A user's frameworks all have the same past usage, so divide among them without it.
                # The amount to divide is the user's share. If the user holds more, and the excess
                # is protected from preemption, divide that too.
                kept = {n: min(m, user.protected_share(n)) for n, m in user.held.items()}
                own = {name: max(m, kept.get(name, 0)) for name, m in user.share.items()}
                for each, share in _shares(user, own, keep_idle=keep_idle, with_past=False):
                    if each is not user:
                        each.share, each.protected = share, None


def _below(node: Node) -> Iterator[Node]:
    for child in node.children:
        yield child
        yield from _below(child)


def _shares(
    node: Node, amounts: Quantities, *, keep_idle: bool, with_past: bool
) -> Iterator[tuple[Node, dict[str, int]]]:
    """Yield a node and each of its descendants, paired with its fair share of `amounts`."""
    yield node, dict(amounts)
    parts: list[dict[str, int]] = [{} for _ in node.children]
    if len(parts) == 1 and node.key.kind in ("members", "user"):
        parts[0].update(amounts)
    elif parts:
        weights = [max(1, round(min(each.weight, 1e12) * RATIO_SCALE)) for each in node.children]
        for name, amount in amounts.items():
            wants = {n: c.demand(name, keep_idle=keep_idle) for n, c in enumerate(node.children)}
            floors = {
                number: floor if keep_idle else min(floor, wants[number])
                for number, each in enumerate(node.children)
                if (floor := each.floor(name))
            }
            # Treat past usage as resources that each child has already received. Add it to the
            # total, the demand and the minimum before dividing, and subtract it afterwards.
            children = enumerate(node.children) if with_past else ()
            past = {number: each.past.get(name, 0) for number, each in children if each.past}
            for number, milli in past.items():
                wants[number] += milli
                floors[number] = floors.get(number, 0) + milli
            divided = _divide_above_floors(amount + sum(past.values()), wants, weights, floors)
            for number, milli in divided.items():
                parts[number][name] = milli - past.get(number, 0)
    for child, part in zip(node.children, parts, strict=True):
        yield from _shares(child, part, keep_idle=keep_idle, with_past=with_past)


def _divide_above_floors(
    amount: int, wants: Mapping[int, int], weights: list[int], floors: Mapping[int, int]
) -> dict[int, int]:
    """Divide `amount` by weight, giving each entry at least its minimum in `floors`.

    Entries that fall short are fixed at their minimum, and the remainder is divided again.
    """
    raised: dict[int, int] = {}
    while True:
        others = {number: want for number, want in wants.items() if number not in raised}
        parts = divide(max(0, amount - sum(raised.values())), others, weights)
        below = {n: floor for n, floor in floors.items() if n in parts and parts[n] < floor}
        if not below:
            return parts | raised
        raised |= below
