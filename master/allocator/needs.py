"""Work out which units of a framework's declared needs are still waiting.

Needs are totals, so everything that a framework holds in a role counts towards them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

from master.allocator.quantities import Quantities, add, subtract, times_in
from mesos_py.allocation import AgentRow, ClusterView, FrameworkRow, Need
from mesos_py.constraints import ANYWHERE

# The priority, and whether the work is a service. A user's work of a higher rank comes first.
Rank: TypeAlias = tuple[int, bool]
ORDINARY: Rank = (0, False)
# The name under which `mesos_py.cell` declares the tasks that have been launched.
_RUNNING: Final = "running"


def needs_in(row: FrameworkRow, role: str) -> list[Need]:
    """Return a framework's needs in a role, in the order in which holdings count towards them."""
    found = (n for n in row.needs if n.role == role and n.count > 0 and n.resources.scalars)
    return sorted(found, key=lambda need: not need.mandatory)


def unmet(
    needs: Sequence[Need], held: Quantities, launched: Mapping[str, int] | None = None
) -> list[int]:
    """Return how many units of each need the holdings do not cover.

    `launched` counts the tasks that are known to serve a need, by its name. The other holdings
    cover the needs in order.
    """
    pool, left = dict(held), [need.count for need in needs]

    def cover(number: int, most: int) -> int:
        size = needs[number].resources.scalars
        if count := min(most, left[number], times_in(pool, size)):
            left[number] -= count
            add(pool, size, -count)
        return count

    known = dict(launched or {})
    for number, need in enumerate(needs) if known else ():
        if need.name in known:
            known[need.name] -= cover(number, known[need.name])
    is_outdated = False
    for number, need in enumerate(needs):
        # If the "running" need is not fully covered, a task has exited since the needs were
        # declared. The leftover holdings then belong to running tasks, not to waiting needs.
        if not any(pool.values()) or (is_outdated and need.name != _RUNNING):
            break
        cover(number, need.count)
        is_outdated |= need.name == _RUNNING and left[number] > 0
    return left


def allows(need: Need, agent: AgentRow) -> bool:
    """Return whether an agent satisfies a need's placement constraints."""
    if need.agent_id and need.agent_id != agent.agent_id:
        return False
    return need.where is ANYWHERE or need.where.allows(agent.agent_id, agent.host)


def allocated(view: ClusterView, framework_id: str, role: str) -> Quantities:
    """Return a framework's resources in a role, excluding offers, which it may be unable to use."""
    held = view.held(framework_id, role)
    # Views written for 0.1.0 lack this method.
    offered = view.offered_to(framework_id, role) if hasattr(view, "offered_to") else None
    return subtract(held, offered) if offered else held
