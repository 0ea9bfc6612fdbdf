"""Compute each framework's guarantee of each resource.

A role's explicit guarantee first covers the explicit guarantees of its subroles. The rest is
divided by weight among the other subroles and the role's own frameworks, which together have weight
1 and share equally. With `fair_guarantee`, the active agents' resources outside all explicit
guarantees are divided the same way from the root.

Only frameworks that accept offers, hold resources or declare needs take part, and for a scarce
resource only those that hold or need it. A guarantee is thus what a framework would get if all of
them had unlimited demand: the sharing incentive of dominant resource fairness (Ghodsi et al., NSDI
2011, section 3). Frameworks that can use only some agents divide no more than those agents have,
and the others get the rest: constrained max-min fairness (Ghodsi et al., EuroSys 2013).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations
from typing import Final, TypeAlias

from master.allocator.revocation.needs import Demand, allocated
from master.allocator.revocation.quantities import Quantities, add, covers, whole
from master.allocator.revocation.reach import Mask, Reach
from master.allocator.roles import Contender, Role, Roster
from mesos_py.allocation import AllocatorOptions, ClusterView
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors

_NOTHING: Quantities = {}
OnFailure: TypeAlias = Callable[[str, Exception], None]
# With more distinct sets of agents, the overlaps between them are not examined.
_MAX_OVERLAPPING: Final = 12


@dataclass(slots=True, eq=False)
class _Member:
    """A framework in one role. `amount`, `cap` and `explicit` describe the current resource."""

    contender: Contender
    mask: Mask
    names: Collection[str]
    amount: int | None = None
    cap: float = math.inf
    explicit: bool = False


@dataclass(slots=True)
class _Node:
    name: str
    policy: RolePolicy = DEFAULT_POLICY
    children: list[_Node] = field(default_factory=list)
    members: list[_Member] = field(default_factory=list)
    # The members that share the current resource.
    sharing: list[_Member] = field(default_factory=list)
    # Total assigned to the role and its descendants.
    amounts: dict[str, int] = field(default_factory=dict)
    # The resources of the agents dedicated to it, while it is idle.
    idle_agents: Quantities = field(default_factory=dict)

    def set_aside(self, name: str) -> int:
        """Return the role's explicit guarantee or, if it has none, the sum over its children."""
        own = self.policy.guarantee.get(name)
        return own if own is not None else sum(child.set_aside(name) for child in self.children)

    def population(self) -> int:
        """Count the frameworks in this role and below it."""
        return len(self.members) + sum(child.population() for child in self.children)

    def unshared(self, name: str) -> int:
        """Return what is unavailable to other roles: guarantees, and idle roles' agents."""
        below = sum(child.unshared(name) for child in self.children)
        return max(self.policy.guarantee.get(name, 0), below, self.idle_agents.get(name, 0))

    def cap(self, name: str) -> float | None:
        """Return the most that the subtree can use of this role's share; None if it uses none."""
        caps = [member.cap for member in self.sharing]
        for child in self.children:
            if name not in child.policy.guarantee and (cap := child.cap(name)) is not None:
                caps.append(cap)
        return sum(caps) if caps else None


class Guarantees:
    """A snapshot of all guarantees."""

    def __init__(
        self,
        roster: Roster,
        view: ClusterView,
        options: AllocatorOptions,
        demands: Mapping[str, Mapping[str, Demand]],
        reach: Reach,
        on_failure: OnFailure,
    ) -> None:
        """Compute the guarantees. `demands` holds the declared needs by framework and role."""
        self._view = view
        self._demands = demands
        self._reach = reach
        self._on_failure = on_failure
        self._by_pair: dict[tuple[str, str], dict[str, int]] = {}
        self._by_framework: dict[str, dict[str, int]] = {}
        self._nodes: dict[str, _Node] = {}
        self._root = root = self._tree(roster.roles.values())
        for owner, amounts in reach.dedicated().items():
            if owner in self._nodes and not self._nodes[owner].population():
                self._nodes[owner].idle_agents = amounts
        members = [member for node in self._nodes.values() for member in node.members]
        areas = _areas(members, reach)
        totals = reach.capacity(reach.everywhere)
        named = {name for role in roster.roles.values() for name in role.policy.guarantee}
        for name in sorted({name for name, m in view.cluster_total().items() if m > 0} | named):
            for node in self._nodes.values():
                self._enlist(node, name, scarce=name in options.unfair)
            left = max(0, totals.get(name, 0) - root.unshared(name))
            left = left if options.fair_guarantee else 0
            self._distribute(root, name, left, options.fair_guarantee)
            while _cap_crowded(areas, name):
                self._distribute(root, name, left, options.fair_guarantee)
            self._record(members, name)

    def of(self, framework_id: str, role: str) -> Quantities:
        """Return the framework's guarantee in a role, omitting resources without one."""
        return self._by_pair.get((framework_id, role), _NOTHING)

    def of_framework(self, framework_id: str) -> Quantities:
        """Return the framework's guarantee summed over its roles."""
        return self._by_framework.get(framework_id, _NOTHING)

    def of_role(self, role: str) -> Quantities:
        """Return the role's explicit guarantee, falling back to its subtree's computed share."""
        node = self._nodes.get(role)
        if node is None:
            return _NOTHING
        return {**node.amounts, **node.policy.guarantee} if node.policy.guarantee else node.amounts

    def is_explicit(self, role: str, name: str) -> bool:
        """Return whether an operator has guaranteed the resource to this very role."""
        return role in self._nodes and name in self._nodes[role].policy.guarantee

    def ceiling(self, role: str, name: str) -> int:
        """Return the most that a role can hold, given limits and the guarantees of other roles."""
        amount, parent = self._view.cluster_total().get(name, 0), self._root
        for above in reversed(ancestors(role)):
            node = self._nodes[above]
            amount -= sum(other.set_aside(name) for other in parent.children if other is not node)
            amount = max(amount, node.policy.guarantee.get(name, 0))
            amount, parent = min(amount, node.policy.limit.get(name, amount)), node
        return amount

    def by_framework(self) -> dict[str, dict[str, int]]:
        """Return all non-zero guarantees by framework ID."""
        found = {}
        for framework_id, amounts in self._by_framework.items():
            if some := whole(amounts):
                found[framework_id] = some
        return found

    def _tree(self, roles: Collection[Role]) -> _Node:
        root = _Node("")
        for role in roles:
            below: _Node | None = None
            for name in ancestors(role.name):
                node = self._nodes.get(name)
                known = node is not None
                if node is None:
                    node = self._nodes[name] = _Node(name)
                if below is not None:
                    node.children.append(below)
                if known:
                    below = None
                    break
                below = node
            if below is not None:
                root.children.append(below)
            node = self._nodes[role.name]
            node.policy = role.policy
            node.members = list(filter(None, map(self._member, role.members.values())))
        return root

    def _member(self, contender: Contender) -> _Member | None:
        """Describe a framework that takes part, or return None."""
        try:
            demand = self._demands.get(contender.framework_id, {}).get(contender.role)
            held = self._view.held(contender.framework_id, contender.role)
            if demand is None and not contender.contending and not any(held.values()):
                return None
            names = {name for name, milli in held.items() if milli}
            if demand is None:
                return _Member(contender, self._reach.of_contender(contender), names)
            running, reach = allocated(self._view, contender), self._reach
            bundles = [
                bundle
                for bundle, count in demand.bundles.items()
                if running or not bundle.gang or reach.can_fit(contender, bundle, count)
            ]
            mask = reach.of_needs(contender, bundles)
            if not covers(demand.total, running):
                # It runs more than it has declared, so its needs do not say where it can run.
                mask = reach.of_contender(contender)
            names.update(demand.total)
            return _Member(contender, mask, names) if mask or running else None
        except Exception as error:
            self._on_failure(contender.framework_id, error)
            return None

    def _enlist(self, node: _Node, name: str, *, scarce: bool) -> None:
        """Prepare a role's members for the division of a resource."""
        explicit = any(self.is_explicit(role, name) for role in ancestors(node.name))
        node.sharing = [m for m in node.members if explicit or not scarce or name in m.names]
        for member in node.members:
            member.amount, member.cap, member.explicit = None, math.inf, explicit

    def _distribute(self, node: _Node, name: str, amount: int, guaranteed: bool) -> None:
        """Divide `amount` among the node's frameworks and subroles without explicit guarantees."""
        if name in node.policy.limit and node.population() > 1:
            # Larger shares would protect a framework that holds the whole limit.
            below = sum(child.set_aside(name) for child in node.children)
            amount = min(amount, max(0, node.policy.limit[name] - below))
        claims = {
            child.name: (child.policy.weight, cap)
            for child in node.children
            if name not in child.policy.guarantee and (cap := child.cap(name)) is not None
        }
        if node.sharing:
            claims[node.name] = 1.0, sum(member.cap for member in node.sharing)
        parts = dict(zip(claims, _divide(amount, list(claims.values())), strict=True))
        node.amounts.pop(name, None)
        if node.sharing and guaranteed:
            own = _divide(parts[node.name], [(1.0, member.cap) for member in node.sharing])
            for member, milli in zip(node.sharing, own, strict=True):
                member.amount = milli
            node.amounts[name] = parts[node.name]
        for child in node.children:
            explicit = child.policy.guarantee.get(name)
            if explicit is None:
                self._distribute(child, name, parts.get(child.name, 0), guaranteed)
            else:
                below = sum(grandchild.set_aside(name) for grandchild in child.children)
                self._distribute(child, name, max(0, explicit - below), guaranteed=True)
            if name in child.amounts:
                add(node.amounts, {name: child.amounts[name]})

    def _record(self, members: Sequence[_Member], name: str) -> None:
        for member in members:
            if member.amount is not None:
                framework_id, role = member.contender.framework_id, member.contender.role
                self._by_pair.setdefault((framework_id, role), {})[name] = member.amount
                add(self._by_framework.setdefault(framework_id, {}), {name: member.amount})


def _divide(amount: int, claims: Sequence[tuple[float, float]]) -> list[int]:
    """Divide an amount among (weight, cap) pairs. What a cap leaves goes to the others."""
    # Scaling by a power of two avoids overflow and introduces no rounding error.
    _, exponent = math.frexp(max((weight for weight, _ in claims), default=1.0))
    weights = {i: math.ldexp(weight, -exponent) for i, (weight, _) in enumerate(claims)}
    found = [0] * len(claims)
    while total := sum(weights.values()):
        for i, weight in weights.items():
            found[i] = int(amount * weight / total)
        capped = [i for i in weights if found[i] > claims[i][1]]
        if not capped:
            break
        for i in capped:
            found[i] = int(claims[i][1])
            amount -= found[i]
            del weights[i]
    return found


# The capacity of a set of agents, and the members that can run nowhere else.
_Area: TypeAlias = tuple[Quantities, list[_Member]]


def _areas(members: Sequence[_Member], reach: Reach) -> list[_Area]:
    by_mask: dict[Mask, list[_Member]] = {}
    for member in members:
        if member.mask != reach.everywhere:
            by_mask.setdefault(member.mask, []).append(member)
    masks = set(by_mask)
    for _ in range(2):
        if len(masks) <= _MAX_OVERLAPPING:
            masks.update([one | other for one, other in combinations(masks, 2) if one & other])
    return [
        (
            reach.capacity(area),
            [m for one in by_mask if one | area == area for m in by_mask[one]],
        )
        for area in sorted(masks)
    ]


def _cap_crowded(areas: Sequence[_Area], name: str) -> bool:
    """Cap the members of the areas that cannot cover their amounts. Return whether any exist."""
    crowded = []
    for capacity, members in areas:
        wanted = sum(m.amount or 0 for m in members if m.cap == math.inf)
        room = capacity.get(name, 0) - sum(m.amount or 0 for m in members if m.cap < math.inf)
        if wanted > max(0, room):
            crowded.append((room / wanted, max(0, room), members))
    done: set[_Member] = set()
    for _, room, members in sorted(crowded, key=lambda each: each[0]):
        if not done.isdisjoint(members):
            continue  # The tighter area changes this one, which the next pass sees.
        done.update(members)
        # An operator's guarantee comes before fair shares.
        for explicit in (True, False):
            tier = [m for m in members if m.cap == math.inf and m.explicit == explicit]
            wanted = sum(m.amount or 0 for m in tier)
            for member in tier if wanted > room else ():
                member.cap = (member.amount or 0) * room // wanted
            room = max(0, room - wanted)
    return bool(crowded)
