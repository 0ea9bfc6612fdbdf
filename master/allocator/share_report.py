"""Report the share and rank of every role and framework. Read-only, and not for hot paths."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import NamedTuple

from master.allocator.quantities import add, subtract
from master.allocator.roles import Role, Roster
from master.allocator.sorter import Positions, Shares
from mesos_py.allocation import ClusterView, Standing


class Entitlement(NamedTuple):
    """The guarantee and limit of a role or framework, in thousandths."""

    guarantee: Mapping[str, int] = {}
    limit: Mapping[str, int] = {}


# Lookup by (role, framework ID); an empty ID selects the role itself.
type EntitlementLookup = Callable[[str, str], Entitlement]


def standings(
    roster: Roster,
    positions: Positions,
    shares: Shares,
    view: ClusterView,
    entitled: EntitlementLookup,
) -> list[Standing]:
    """List the share and rank of each role, followed by its frameworks and subroles.

    Implicit parent roles are included. Entries whose usage cannot be read are omitted.
    """
    found = []
    competing = cache(_competing_children)
    for name in sorted(roster.tree, key=lambda name: name.split("/")):
        role = roster.tree[name]
        for framework_id in ("", *sorted(role.members)):
            try:
                peers = len(role.contending) if framework_id else competing(role.parent)
                rank = positions.get((name, framework_id), (0, peers))
                found.append(_standing(role, framework_id, rank, shares, view, entitled))
            except Exception:  # One broken record must not fail the report.
                continue
    return found


def _standing(
    role: Role,
    framework_id: str,
    rank: tuple[int, int],
    shares: Shares,
    view: ClusterView,
    entitled: EntitlementLookup,
) -> Standing:
    needed: dict[str, int] = {}
    if framework_id:
        for need in role.members[framework_id].needs:
            add(needed, need.resources.scalars, need.count)
        held, weight = view.held(framework_id, role.name), 1.0
        priority = role.members[framework_id].priority
    else:
        held, weight = view.held_under(role.name), role.weight
        priority = role.policy.priority
    position, contenders = rank
    amounts = entitled(role.name, framework_id)
    return Standing(
        role=role.name,
        framework_id=framework_id,
        share=shares.of(held),
        weighted_share=shares.of(held, weight),
        weight=weight,
        position=position,
        contenders=contenders,
        priority=priority,
        held={name: milli for name, milli in held.items() if milli},
        guarantee=amounts.guarantee,
        limit=amounts.limit,
        lacking=subtract(needed, held),
    )


def _competing_children(above: Role | None) -> int:
    """Count the competitors one level below the role."""
    if above is None:
        return 0
    own = above.parent is not None and bool(above.contending)
    return sum(child.competing > 0 for child in above.children.values()) + own
