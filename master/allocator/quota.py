"""Enforce role guarantees and limits at every level of the role tree.

**Limit**: the most that a role and its descendants can be granted. Unmet guarantees of descendants
are set aside within the limit.

**Guarantee**: as in Mesos (hierarchical.cpp, `requiredHeadroom`), enough resources stay free to
cover all unmet guarantees, even those of idle roles. Other roles get only the surplus. Guarantees
nest, so a role's required headroom is the larger of its own shortfall and the sum over its
children. Free resources on a role's dedicated agents count towards its guarantee, as reservations
do in Mesos.

Preemptible tasks may use the headroom, so what they hold counts as free. Other work may thus start
only while the guarantees can be met without killing it.

All quantities are cluster-wide sums. As in Mesos, the headroom may be fragmented or lie on agents
that the role cannot use.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple, Protocol

from master.allocator.free_totals import SHARED
from master.allocator.quantities import add
from mesos_py.policy import RolePolicy, ancestors

_NOTHING: Mapping[str, Mapping[str, int]] = {}


class Holdings(Protocol):
    """The subset of `ClusterView` that quota enforcement reads."""

    def held_under(self, role: str) -> Mapping[str, int]: ...


class Cap(NamedTuple):
    """The maximum additional quantity of a resource, in thousandths, that a role may receive.

    `code` is "limit" or "quota". For a limit, `role` is the role on which it is set.
    """

    maximum: int
    code: str
    role: str = ""


class _Node:
    """Quota accounting for a role with a guarantee or limit.

    `lacking` is its own unmet guarantee, `below` the headroom that its descendants require, and
    `need` the headroom required for the whole subtree.
    """

    __slots__ = (
        "below",
        "dedicated_free",
        "error",
        "guarantee",
        "held",
        "lacking",
        "limit",
        "name",
        "need",
        "parent",
    )

    def __init__(self, name: str, policy: RolePolicy, parent: _Node | None) -> None:
        self.name = name
        self.limit = policy.limit
        self.guarantee = policy.guarantee
        self.parent = parent
        self.reset()

    def reset(self) -> None:
        self.held: dict[str, int] = {}
        # Free resources on agents dedicated to the role or its descendants.
        self.dedicated_free: dict[str, int] = {}
        self.lacking: dict[str, int] = {}
        self.below: dict[str, int] = {}
        self.need: dict[str, int] = {}
        self.error: Exception | None = None

    def left(self, name: str) -> int | None:
        """Return the unused part of the limit, or None if the resource has no limit."""
        limit = self.limit.get(name)
        return None if limit is None else max(limit - self.held.get(name, 0), 0)

    def recompute(self, name: str) -> int:
        """Recompute the required headroom and return the change."""
        have = self.held.get(name, 0) + self.dedicated_free.get(name, 0)
        self.lacking[name] = max(self.guarantee.get(name, 0) - have, 0)
        need = max(self.lacking[name], self.below.get(name, 0))
        left = self.left(name)
        if left is not None and left < need:
            # Headroom beyond the limit could never be granted.
            need = left
        change = need - self.need.get(name, 0)
        self.need[name] = need
        return change


class Quota:
    """Quota accounting for one cycle: usage at `begin` plus the grants charged since."""

    def __init__(self, policies: Mapping[str, RolePolicy]) -> None:
        self._nodes: dict[str, _Node] = {}
        self._chains: dict[str, tuple[_Node, ...]] = {}
        with_quota = {role: one for role, one in policies.items() if one.guarantee or one.limit}
        for role in sorted(with_quota, key=lambda name: name.count("/")):
            above = [self._nodes[name] for name in ancestors(role)[1:] if name in self._nodes]
            self._nodes[role] = _Node(role, with_quota[role], above[0] if above else None)
        self._guaranteed = frozenset(name for one in with_quota.values() for name in one.guarantee)
        limited = frozenset(name for one in with_quota.values() for name in one.limit)
        self._names = tuple(sorted(self._guaranteed | limited))
        self._free: dict[str, int] = {}
        # Total headroom required for unmet guarantees.
        self._needed: dict[str, int] = {}
        self._caps: dict[tuple[str, bool], dict[str, Cap]] = {}
        self._owed: dict[str, dict[str, int]] = {}
        self._tolerated: Mapping[str, int] = {}
        # What preemptible tasks hold on shared agents, by role.
        self._preemptible: dict[str, dict[str, int]] = {}

    def __bool__(self) -> bool:
        return bool(self._nodes)

    @property
    def guarantees(self) -> bool:
        """Whether any role has a guarantee; free totals matter only then."""
        return bool(self._guaranteed)

    # --- One cycle -------------------------------------------------------------------------------

    def begin(
        self,
        view: Holdings,
        pools: Mapping[str, Mapping[str, int]],
        reserved: Mapping[str, Mapping[str, int]] = _NOTHING,
    ) -> None:
        """Load current usage and free totals, in time linear in the roles with quota.

        `reserved` holds the free reserved scalars of each role.
        """
        self._caps.clear()
        self._owed.clear()
        self._free = dict(pools.get(SHARED, {}))
        self._needed = {}
        self._preemptible = {}
        for node in self._nodes.values():
            node.reset()
            try:
                node.held = dict(view.held_under(node.name))
            except Exception as error:
                # Skip this subtree's frameworks and keep its whole guarantee free.
                node.error = error
        for pool, free in pools.items():
            for node in self.chain(pool) if pool != SHARED else ():
                add(node.dedicated_free, free)
        for role, amounts in reserved.items():
            for node in self.chain(role):
                add(node.held, amounts)
        for node in reversed(self._nodes.values()):
            for name in self._names:
                self._raise_need(node, name, node.recompute(name))

    def charge(self, role: str, granted: Mapping[str, int], pool: str | None) -> None:
        """Charge a grant from `pool` to the role and its ancestors."""
        chain = self.chain(role)
        owners = self.chain(pool) if pool else ()
        for name, milli in granted.items():
            if name not in self._names:
                continue
            if pool == SHARED:
                self._free[name] = self._free.get(name, 0) - milli
            for node in chain:
                node.held[name] = node.held.get(name, 0) + milli
                if node in owners:
                    node.dedicated_free[name] = node.dedicated_free.get(name, 0) - milli
                self._raise_need(node, name, node.recompute(name))
        self._caps.clear()
        self._owed.clear()

    def add_free(self, name: str, milli: int) -> None:
        """Count more of a shared resource as free, without changing what any role holds."""
        self._free[name] = self._free.get(name, 0) + milli
        self._caps.clear()

    def add_preemptible(self, role: str, amounts: Mapping[str, int]) -> None:
        """Record that preemptible tasks hold this much more of what the role is charged for."""
        add(self._preemptible.setdefault(role, {}), amounts)
        self._caps.clear()

    def _available(self, name: str, taker: tuple[_Node, ...] = ()) -> int:
        """Return the free amount of a resource, plus what a guarantee can take back at no loss."""
        found = self._free.get(name, 0)
        # A role within its own guarantee loses nothing, even if its tasks are preemptible. But
        # if it is the `taker`, its new tasks push the preemptible ones beyond the guarantee.
        above: dict[_Node, int] = {}
        for role, amounts in self._preemptible.items():
            nodes = [
                node for node in self.chain(role) if name in node.guarantee and node not in taker
            ]
            for node in nodes:
                # What its subroles' guarantees keep is not the role's to use.
                taken = node.held.get(name, 0) + node.below.get(name, 0)
                above.setdefault(node, taken - node.guarantee[name])
            milli = max(0, min([amounts.get(name, 0), *(above[node] for node in nodes)]))
            found += milli
            for node in nodes:
                above[node] -= milli
        return found

    @contextmanager
    def without_more_surplus(self) -> Iterator[None]:
        """Keep the charges that are made in this context from leaving more to other roles."""
        before = {name: self._available(name) - milli for name, milli in self._needed.items()}
        yield
        for name, surplus in before.items():
            if (gain := self._available(name) - self._needed[name] - surplus) > 0:
                self.add_free(name, -gain)

    def charge_reserved(self, role: str, owner: str, granted: Mapping[str, int]) -> None:
        """Charge a grant of reserved resources, which already count towards `owner`."""
        owners = self.chain(owner)
        for node in self.chain(role):
            for name, milli in granted.items():
                if node not in owners:
                    node.held[name] = node.held.get(name, 0) + milli
                if name in self._names:
                    # The owners' usage is unchanged, but their descendants' shortfall is not.
                    self._raise_need(node, name, node.recompute(name))
        self._caps.clear()
        self._owed.clear()

    def _raise_need(self, node: _Node, name: str, change: int) -> None:
        above = node.parent.below if node.parent is not None else self._needed
        above[name] = above.get(name, 0) + change

    # --- Queries ---------------------------------------------------------------------------------

    def caps(self, role: str, own: bool) -> Mapping[str, Cap]:
        """Return the role's caps by resource name; absent resources are uncapped.

        `own` selects the caps for its dedicated agents, where other roles' guarantees do not apply.
        Re-raises any error from reading the role's usage.
        """
        found = self._caps.get((role, own))
        if found is None:
            found = self._caps[role, own] = self._find_caps(role, own)
        return found

    def owed(self, role: str) -> Mapping[str, int]:
        """Return the headroom available to the role under its own and ancestors' guarantees."""
        found = self._owed.get(role)
        if found is None:
            chain = self.chain(role)
            found = {}
            for name in self._guaranteed:
                before, after = self._headroom_before_after(chain, name, {})
                if before > after:
                    found[name] = before - after
            self._owed[role] = found
        return found

    def has_met(self, role: str, names: Iterable[str]) -> bool:
        """Return whether the role's guarantee is met for at least one of the named resources."""
        chain, owed = self.chain(role), self.owed(role)
        return any(n not in owed and any(n in node.guarantee for node in chain) for n in names)

    @property
    def has_unmet_guarantee(self) -> bool:
        """Whether any guarantee is unmet."""
        return any(self._needed.values())

    def surplus(self, name: str) -> tuple[int, int]:
        """Return the free shared quantity of a resource and the headroom required of it."""
        return self._available(name), self._needed.get(name, 0)

    def deficit(self) -> dict[str, int]:
        """Return how much the free resources fall short of the unmet guarantees."""
        gaps = {name: milli - self._available(name) for name, milli in self._needed.items()}
        return {name: milli for name, milli in gaps.items() if milli > 0}

    def tolerate(self, deficit: Mapping[str, int]) -> None:
        """Compute caps that keep an existing deficit from growing, without repaying it.

        Moving resources from one framework to another takes nothing from a third role.
        """
        if deficit != self._tolerated:
            self._tolerated = deficit
            self._caps.clear()

    def breaks_guarantee(self, role: str, taken: Mapping[str, int], taker: str) -> bool:
        """Return whether moving resources from `role` to `taker` leaves a guarantee unmet."""
        shared = self.chain(taker)
        return any(
            node.held.get(name, 0) - taken[name] < guarantee
            for node in self.chain(role)
            if node not in shared
            for name, guarantee in node.guarantee.items()
            if name in taken
        )

    def held(self, role: str, name: str) -> int:
        return self._nodes[role].held.get(name, 0)

    def limit(self, role: str, name: str) -> int:
        return self._nodes[role].limit[name]

    def lacking(self, name: str, excluded: str) -> list[tuple[str, int, int]]:
        """Return (role, guarantee, shortfall) for unmet guarantees, largest shortfall first.

        The role `excluded` and its ancestors are omitted.
        """
        chain = self.chain(excluded)
        found = [
            (node.name, node.guarantee.get(name, 0), node.lacking.get(name, 0))
            for node in self._nodes.values()
            if node.lacking.get(name, 0) and node not in chain
        ]
        return sorted(found, key=lambda item: (-item[2], item[0]))

    def chain(self, role: str) -> tuple[_Node, ...]:
        """Return the quota nodes of the role and its ancestors, innermost first."""
        known = self._chains.get(role)
        if known is None:
            if len(self._chains) >= _MAX_CACHED_CHAINS:
                self._chains.clear()
            known = tuple(self._nodes[name] for name in ancestors(role) if name in self._nodes)
            self._chains[role] = known
        return known

    def _find_caps(self, role: str, own: bool) -> dict[str, Cap]:
        chain = self.chain(role)
        for node in chain:
            if node.error is not None:
                raise node.error
        caps: dict[str, Cap] = {}
        for name in self._names:
            before, after = self._headroom_before_after(chain, name, caps)
            if own or name not in self._guaranteed:
                continue
            surplus = self._available(name, chain) - self._needed.get(name, 0)
            maximum = before - after + max(surplus + self._tolerated.get(name, 0), 0)
            if name not in caps or maximum < caps[name].maximum:
                caps[name] = Cap(maximum, "quota")
        return caps

    def _headroom_before_after(
        self, chain: Iterable[_Node], name: str, caps: dict[str, Cap]
    ) -> tuple[int, int]:
        """Return the top role's required headroom before and after satisfying the chain.

        The difference is available to the chain's innermost role. Limits found along the way are
        recorded in `caps`.
        """
        before = after = 0
        for node in chain:
            below = node.below.get(name, 0)
            # Headroom that other descendants require within this role's limit.
            others = below - before + after
            left = node.left(name)
            if left is not None:
                maximum = min(left, below - others + max(left - below, 0))
                if name not in caps or maximum < caps[name].maximum:
                    caps[name] = Cap(maximum, "limit", node.name)
            # If the limit cannot cover all descendants, every grant reduces the headroom.
            after = others if left is None or below <= left else 0
            before = node.need.get(name, 0)
        return before, after


# Maximum number of cached ancestor chains.
_MAX_CACHED_CHAINS = 10_000
