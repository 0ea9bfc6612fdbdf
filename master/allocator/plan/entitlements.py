"""Report a plan's ownership and limits as the guarantees and limits of roles and frameworks."""

from __future__ import annotations

from master.allocator.plan.groups import DEFAULT_SLOT
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import UNLIMITED
from master.allocator.quantities import Quantities, add, tighter, whole
from master.allocator.roles import Contender, Roster
from master.allocator.share_report import Entitlement


def of_consumer(state: PlanState, path: str) -> tuple[dict[str, int], dict[str, int]]:
    """Return a consumer's ownership and limit, summed over the groups."""
    owned: dict[str, int] = {}
    limits = []
    for book in state.books.values():
        index, columns = book.tree.by_path[path].index, book.columns
        if book.in_slots and not book.group.slots:
            # Report only the resources that define a slot.
            columns = [each for each in columns if each.name in (book.group.slot or DEFAULT_SLOT)]
        add(owned, {each.name: each.owned[index] for each in columns})
        has_agents = any(each.sizes for each in (book, *book.siblings))
        if not book.owner and (has_agents or book is state.default_book):
            limits.append({c.name: c.limit[index] for c in columns if c.limit[index] < UNLIMITED})
    limited = [name for name in limits[0] if all(name in each for each in limits)]
    limit = whole({name: sum(each[name] for each in limits) for name in limited})
    return whole(owned), dict.fromkeys(limited, 0) | limit


def of_role(state: PlanState, roster: Roster, role: str) -> Entitlement:
    """Return a role's ownership and limit. The lower of the plan and role policy limits applies."""
    known = roster.roles.get(role)
    owned, limit = of_consumer(state, role) if role in state.plan.consumers else ({}, {})
    return Entitlement(owned, tighter(limit, known.policy.limit if known else {}))


def of_frameworks(state: PlanState, roster: Roster) -> dict[tuple[str, str], Quantities]:
    """Split each leaf consumer's ownership evenly among its users, then among their frameworks."""
    by_leaf: dict[str, dict[tuple[str, str], list[Contender]]] = {}
    for contender in roster.all_contenders():
        users = by_leaf.setdefault(state.default_book.leaf(contender.role).path, {})
        users.setdefault(contender.owner, []).append(contender)
    found: dict[tuple[str, str], Quantities] = {}
    for path, users in by_leaf.items():
        owned, _ = of_consumer(state, path)
        if not owned:
            continue
        for members in users.values():
            part = whole({name: m // (len(users) * len(members)) for name, m in owned.items()})
            found.update((contender.pair, part) for contender in members)
    return found
