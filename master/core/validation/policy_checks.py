"""Check role policies for consistency with each other and with the cluster's capacity.

Quantities are in thousandths.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors, is_under
from mesos_py.resources.vector import milli_text

Policies = Mapping[str, RolePolicy]


class RoleViolation(NamedTuple):
    """A policy violation as reported for one of the roles involved."""

    role: str
    field: str
    value: str
    reason: str


class Violation(NamedTuple):
    """A violated consistency rule.

    `rule` is a stable key and `excess` the size of the violation, so that old and new policies can
    be compared. `forceable` means that adding agents could resolve it. `wanted` and `available` are
    quantities of the resource `name`.
    """

    rule: tuple[str, ...]
    excess: int
    sides: tuple[RoleViolation, ...]
    name: str = ""
    wanted: int = 0
    available: int = 0
    forceable: bool = False


def find_violations(
    policies: Policies, total: Mapping[str, int], hosts: Mapping[str, Collection[str]]
) -> Iterator[Violation]:
    """Yield all violations, given the cluster's `total` and its agent IDs by hostname."""
    names = sorted({name for policy in policies.values() for name in policy.guarantee})
    for name in names:
        yield from _guarantees(policies, name, total.get(name, 0))
    yield from _limits(policies)
    yield from _reservations(policies, hosts)


def _above(role: str) -> tuple[str, ...]:
    return ancestors(role)[1:]


def _guarantees(policies: Policies, name: str, total: int) -> Iterator[Violation]:
    """Check that guarantees of a resource fit their ancestors' quota and the cluster."""
    # Role ("" for the cluster) -> its nearest descendants with a guarantee.
    below: dict[str, list[str]] = {}
    for role in sorted(role for role, policy in policies.items() if name in policy.guarantee):
        for above in _above(role):
            below.setdefault(above, []).append(role)
            if above in policies and name in policies[above].guarantee:
                break
        else:
            below.setdefault("", []).append(role)
    for parent, roles in sorted(below.items()):
        wanted = sum(policies[role].guarantee[name] for role in roles)
        come_to = f"come to {milli_text(wanted)} {name}"
        policy = policies.get(parent, DEFAULT_POLICY)
        if not parent:
            what, available = "", total
            reason = f"all guarantees {come_to}, the cluster has {milli_text(available)}"
        elif name in policy.guarantee:
            what, available = "guarantees", policy.guarantee[name]
            reason = (
                f"the guarantees below {parent} {come_to}, {parent} has {milli_text(available)}"
            )
        elif name in policy.limit:
            what, available = "limits", policy.limit[name]
            reason = (
                f"the guarantees below {parent} {come_to}, its limit is {milli_text(available)}"
            )
        else:
            continue
        if wanted <= available:
            continue
        sides = [_role_violation(role, "guarantees", name, policies, reason) for role in roles]
        if parent:
            sides.append(
                _role_violation(parent, what, name, policies, f"the guarantees below it {come_to}")
            )
        rule = ("guarantees", parent, what, name)
        excess = wanted - available
        yield Violation(rule, excess, tuple(sides), name, wanted, available, forceable=not parent)


def _limits(policies: Policies) -> Iterator[Violation]:
    for role, policy in sorted(policies.items()):
        for above in _above(role):
            theirs = policies[above].limit if above in policies else {}
            for name in sorted(policy.limit.keys() & theirs.keys()):
                wanted, available = policy.limit[name], theirs[name]
                if wanted <= available:
                    continue
                high = f"is above the limit of {above}, {milli_text(available)}"
                low = f"is below the limit of {role}, {milli_text(wanted)}"
                sides = (
                    _role_violation(role, "limits", name, policies, high),
                    _role_violation(above, "limits", name, policies, low),
                )
                rule = ("limits", role, above, name)
                yield Violation(rule, wanted - available, sides, name, wanted, available)


def _role_violation(
    role: str, what: str, name: str, policies: Policies, reason: str
) -> RoleViolation:
    policy = policies[role]
    amounts = policy.guarantee if what == "guarantees" else policy.limit
    return RoleViolation(role, f"{what}.{name}", milli_text(amounts[name]), reason)


def _reservations(policies: Policies, hosts: Mapping[str, Collection[str]]) -> Iterator[Violation]:
    """Find agents that are dedicated to unrelated roles, whether by ID or by hostname."""
    kept: dict[str, list[tuple[str, str]]] = {}
    for role, policy in sorted(policies.items()):
        for text in sorted(policy.agents):
            for agent in (text, *hosts.get(text, ())):
                kept.setdefault(agent, []).append((role, text))
    seen: set[tuple[str, ...]] = set()
    for pairs in kept.values():
        for at, (role, text) in enumerate(pairs):
            for other, theirs in pairs[:at]:
                rule = ("agents", other, role, theirs, text)
                if is_under(role, other) or is_under(other, role) or rule in seen:
                    continue
                seen.add(rule)
                sides = (
                    RoleViolation(role, "agents", text, f"is reserved for {other}"),
                    RoleViolation(other, "agents", theirs, f"is reserved for {role}"),
                )
                yield Violation(rule, 1, sides)
