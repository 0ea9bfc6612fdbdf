"""Compute each framework's guarantee of each resource.

A role's explicit guarantee first covers the explicit guarantees of its subroles. The rest is
divided by weight among the other subroles and the role's own frameworks, which together have weight
1 and share equally. With `fair_guarantee`, non-scarce resources outside all explicit guarantees are
divided the same way from the root.

Only frameworks that accept offers, hold resources or declare needs take part. A guarantee is thus
what a framework would get if all of them had unlimited demand: the sharing incentive of dominant
resource fairness (Ghodsi et al., NSDI 2011, section 3).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from math import frexp, ldexp
from typing import TypeAlias

from master.allocator.revocation.quantities import Quantities, add
from master.allocator.roles import Contender, Role, Roster
from mesos_py.allocation import AllocatorOptions, ClusterView
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors

_NOTHING: Quantities = {}
# (framework ID, role) -> whether the framework declares needs in that role.
DeclaresNeeds: TypeAlias = Callable[[str, str], bool]
OnFailure: TypeAlias = Callable[[str, Exception], None]


@dataclass(slots=True)
class _Node:
    name: str
    policy: RolePolicy = DEFAULT_POLICY
    children: list[_Node] = field(default_factory=list)
    members: list[Contender] = field(default_factory=list)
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

    def shares(self, name: str) -> bool:
        """Return whether any framework in the subtree depends on this role's share."""
        return bool(self.members) or any(
            name not in child.policy.guarantee and child.shares(name) for child in self.children
        )


class Guarantees:
    """A snapshot of all guarantees, computed in time linear in roles and frameworks."""

    def __init__(
        self,
        roster: Roster,
        view: ClusterView,
        options: AllocatorOptions,
        declares_needs: DeclaresNeeds,
        on_failure: OnFailure,
        reserved: Quantities = _NOTHING,
        dedicated: Mapping[str, Quantities] | None = None,
    ) -> None:
        """Compute the guarantees.

        `reserved` is excluded from fair shares. `dedicated` maps each role to the resources of its
        dedicated agents.
        """
        self._view = view
        self._declares_needs = declares_needs
        self._on_failure = on_failure
        self._by_pair: dict[tuple[str, str], dict[str, int]] = {}
        self._by_framework: dict[str, dict[str, int]] = {}
        self._nodes: dict[str, _Node] = {}
        root = self._tree(roster.roles.values())
        for owner, amounts in (dedicated or {}).items():
            if not self._nodes[owner].population():
                self._nodes[owner].idle_agents = amounts
        totals = view.cluster_total()
        named = {name for role in roster.roles.values() for name in role.policy.guarantee}
        for name in sorted({name for name, total in totals.items() if total > 0} | named):
            left = 0
            if options.fair_guarantee and name not in options.unfair:
                shared = totals.get(name, 0) - reserved.get(name, 0)
                left = max(0, shared - root.unshared(name))
            self._distribute(root, name, left, options.fair_guarantee)

    def of(self, framework_id: str, role: str) -> Quantities:
        """Return the framework's guarantee in a role, omitting resources without one."""
        return self._by_pair.get((framework_id, role), _NOTHING)

    def of_framework(self, framework_id: str) -> Quantities:
        """Return the framework's guarantee summed over its roles."""
        return self._by_framework.get(framework_id, _NOTHING)

    def of_role(self, role: str) -> Quantities:
        """Return the role's explicit guarantee, falling back to its subtree's computed share."""
        node = self._nodes.get(role)
        return {**node.amounts, **node.policy.guarantee} if node is not None else _NOTHING

    def by_framework(self) -> dict[str, dict[str, int]]:
        """Return all non-zero guarantees by framework ID."""
        found = {}
        for framework_id, amounts in self._by_framework.items():
            some = {name: milli for name, milli in amounts.items() if milli}
            if some:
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
            node.members = [one for one in role.members.values() if self._counts(one)]
        return root

    def _counts(self, contender: Contender) -> bool:
        try:
            return (
                contender.contending
                or self._declares_needs(contender.framework_id, contender.role)
                or any(self._view.held(contender.framework_id, contender.role).values())
            )
        except Exception as error:
            self._on_failure(contender.framework_id, error)
            return False

    def _distribute(self, node: _Node, name: str, amount: int, guaranteed: bool) -> None:
        """Divide `amount` among the node's frameworks and subroles without explicit guarantees."""
        if name in node.policy.limit and node.population() > 1:
            # Larger shares would protect a framework that holds the whole limit.
            below = sum(child.set_aside(name) for child in node.children)
            amount = min(amount, max(0, node.policy.limit[name] - below))
        sharing = [
            child
            for child in node.children
            if name not in child.policy.guarantee and child.shares(name)
        ]
        parts = _scale_weights([child.policy.weight for child in sharing], bool(node.members))
        weight = sum(parts)
        if node.members and guaranteed:
            each = int(amount * parts[-1] / weight) // len(node.members)
            for member in node.members:
                pair = member.framework_id, member.role
                self._by_pair.setdefault(pair, {})[name] = each
                add(self._by_framework.setdefault(member.framework_id, {}), {name: each})
            node.amounts[name] = each * len(node.members)
        part_of = dict(zip((child.name for child in sharing), parts, strict=False))
        for child in node.children:
            own = child.policy.guarantee.get(name)
            if own is not None:
                below = sum(grandchild.set_aside(name) for grandchild in child.children)
                self._distribute(child, name, max(0, own - below), guaranteed=True)
            elif child.name in part_of:
                self._distribute(
                    child, name, int(amount * part_of[child.name] / weight), guaranteed
                )
            else:
                self._distribute(child, name, 0, guaranteed)
            if name in child.amounts:
                add(node.amounts, {name: child.amounts[name]})


def _scale_weights(weights: list[float], own: bool) -> list[float]:
    """Scale weights below 1 to avoid overflow, appending a weight of 1 first if `own`.

    Scaling by a power of two introduces no rounding error.
    """
    both = [*weights, 1.0] if own else weights
    _, exponent = frexp(max(both, default=1.0))
    return [ldexp(weight, -exponent) for weight in both]
