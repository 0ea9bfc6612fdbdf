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

A framework's *share* also includes its part of what the others have declared no need for: max-min
fairness by demand. It changes with their needs, so only the guarantee is published.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import combinations, islice
from typing import Final, TypeAlias

from master.allocator.revocation.needs import Demand, allocated
from master.allocator.revocation.quantities import Quantities, add, covers, whole
from master.allocator.revocation.reach import MAX_KINDS, Mask, Reach
from master.allocator.roles import Contender, Role, Roster
from mesos_py.allocation import AllocatorOptions, ClusterView
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors

_NOTHING: Quantities = {}
OnFailure: TypeAlias = Callable[[str, Exception], None]
# With more distinct sets of agents, the overlaps between them are not examined.
_MAX_OVERLAPPING: Final = 12


@dataclass(slots=True, eq=False)
class _Member:
    """A framework in one role.

    `needs` is None if its demand is unknown. The later fields describe the current resource: `cap`
    comes from where it can run, and `wanted` from its needs.
    """

    contender: Contender
    mask: Mask
    names: Collection[str]
    needs: Quantities | None = None
    amount: int | None = None
    cap: float = math.inf
    wanted: float = math.inf
    explicit: bool = False
    # Its guarantee, once the division by demand has begun.
    guaranteed: int | None = None

    @property
    def most(self) -> float:
        return min(self.cap, self.wanted)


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
    # The most that its limit lets it use of the current resource, when dividing by demand.
    wanted: float = math.inf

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
        caps = [member.most for member in self.sharing]
        for child in self.children:
            if name not in child.policy.guarantee and (cap := child.cap(name)) is not None:
                caps.append(cap)
        return min(sum(caps), self.wanted) if caps else None


class Guarantees:
    """A snapshot of all guarantees or, if `by_demand`, of all shares.

    Attributes:
        has_redistributed: Whether any share exceeds its guarantee.
    """

    def __init__(
        self,
        roster: Roster,
        view: ClusterView,
        options: AllocatorOptions,
        demands: Mapping[str, Mapping[str, Demand]],
        reach: Reach,
        on_failure: OnFailure,
        *,
        by_demand: bool = False,
    ) -> None:
        """Compute the guarantees. `demands` holds the declared needs by framework and role."""
        self.has_redistributed = False
        self._by_demand = by_demand
        self._is_fair = options.fair_guarantee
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
            self._divide_resource(name, left, areas)
            if by_demand:
                self._redistribute(name, left, areas, members)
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

    def ceiling(self, role: str, name: str, *, limited: bool = True) -> int:
        """Return the most that a role can hold, given other roles' guarantees and its limits."""
        amount, parent = self._view.cluster_total().get(name, 0), self._root
        for above in reversed(ancestors(role)):
            node = self._nodes[above]
            amount -= sum(other.set_aside(name) for other in parent.children if other is not node)
            amount = max(amount, node.policy.guarantee.get(name, 0))
            if limited:
                amount = min(amount, node.policy.limit.get(name, amount))
            parent = node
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
            needs = self._placeable(contender, demand) if self._by_demand else None
            return _Member(contender, mask, names, needs) if mask or running else None
        except Exception as error:
            self._on_failure(contender.framework_id, error)
            return None

    def _placeable(self, contender: Contender, demand: Demand) -> Quantities:
        """Return a framework's needs without the unmet ones that no agents could hold."""
        found = dict(demand.total)
        lacking = demand.lacking(allocated(self._view, contender))
        for bundle, count in islice(lacking.items(), MAX_KINDS):
            if not self._reach.can_fit(contender, bundle, count if bundle.gang else 1):
                add(found, bundle.resources.scalars, -count)
        return found

    def _enlist(self, node: _Node, name: str, *, scarce: bool) -> None:
        """Prepare a role's members for the division of a resource."""
        explicit = any(self.is_explicit(role, name) for role in ancestors(node.name))
        node.sharing = [m for m in node.members if explicit or not scarce or name in m.names]
        for member in node.members:
            member.amount, member.guaranteed, member.explicit = None, None, explicit
            member.cap = member.wanted = math.inf
        node.wanted = math.inf

    def _divide_resource(self, name: str, amount: int, areas: Sequence[_Area]) -> None:
        self._distribute(self._root, name, amount, self._is_fair)
        while _cap_crowded(areas, name):
            self._distribute(self._root, name, amount, self._is_fair)

    def _redistribute(
        self, name: str, amount: int, areas: Sequence[_Area], members: Sequence[_Member]
    ) -> None:
        """Divide a resource again without what is not needed. Nobody gets less than before."""
        before = {member: member.amount for member in members if member.amount is not None}
        for member in before:
            member.wanted = math.inf if member.needs is None else member.needs.get(name, 0)
        if not any(m.needs is not None and m.wanted > milli for m, milli in before.items()):
            return
        nodes = [(node, node.amounts.get(name)) for node in self._nodes.values()]
        for node, _ in nodes:
            node.wanted = node.policy.limit.get(name, math.inf)
        for member, milli in before.items():
            member.cap, member.guaranteed = math.inf, milli
        self._divide_resource(name, amount, areas)
        self._top_up(name, amount - sum(m.amount or 0 for m in before if not m.explicit))
        for member, milli in before.items():
            member.amount = max(milli, member.amount or 0)
            self.has_redistributed |= member.amount > milli
        for node, old in nodes:
            if old is not None:
                node.amounts[name] = max(old, node.amounts[name])

    def _top_up(self, name: str, amount: int) -> None:
        """Divide what no fair share needs among the frameworks under an operator's guarantee."""
        members, claims = [], []
        for node in self._nodes.values():
            for member in (each for each in node.sharing if each.explicit):
                above = (self._nodes[role] for role in ancestors(node.name))
                most = min(member.most, *(each.wanted / each.population() for each in above))
                members.append(member)
                weight = node.policy.weight / len(node.sharing)
                claims.append((weight, max(0, most - (member.amount or 0))))
        for member, milli in zip(members, _divide(max(0, amount), claims), strict=True):
            member.amount = (member.amount or 0) + milli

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
            claims[node.name] = 1.0, sum(member.most for member in node.sharing)
        parts = dict(zip(claims, _divide(amount, list(claims.values())), strict=True))
        node.amounts.pop(name, None)
        if node.sharing and guaranteed:
            own = _divide(parts[node.name], [(1.0, member.most) for member in node.sharing])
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
            if wanted > room:
                claims = [(m.guaranteed or m.amount or 0, m.amount or 0) for m in tier]
                for member, milli in zip(tier, _divide(room, claims), strict=True):
                    member.cap = milli
            room = max(0, room - wanted)
    return bool(crowded)
