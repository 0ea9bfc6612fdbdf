"""Compute how many of the tasks that a framework has requested are still waiting.

A `Need` declares a total number of tasks, including running tasks. All resources that a framework
holds in a role therefore count towards its needs in that role.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from master.allocator.quantities import Quantities, add, subtract, times_in
from mesos_py.allocation import AgentRow, ClusterView, FrameworkRow, Need
from mesos_py.constraints import ANYWHERE

# A (priority, is_service) pair. Among one user's tasks, a higher rank is served first.
type Rank = tuple[int, bool]
ORDINARY: Rank = (0, False)
# The name of the `Need` under which `mesos_py.cell` declares tasks that it has already launched.
RUNNING: Final = "running"


def needs_in(row: FrameworkRow, role: str) -> list[Need]:
    """Return a framework's non-empty `Need` declarations in a role, mandatory ones first.

    The framework's resources count towards the declarations in this order.
    """
    found = (n for n in row.needs if n.role == role and n.count > 0 and n.resources.scalars)
    return sorted(found, key=lambda need: not need.mandatory)


def unmet(
    needs: Sequence[Need], held: Quantities, launched: Mapping[str, int] | None = None
) -> list[int]:
    """Return the number of waiting tasks of each `Need`, given the resources in `held`.

    `launched` maps a need's name to the number of tasks known to have been launched for it. Those
    tasks are counted first. The rest of `held` is assigned to the needs in order.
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
        # The `Need` named "running" lists tasks that were already launched. If `held` cannot cover
        # them all, one has exited. Any remainder then belongs to the other running tasks, so stop
        # before counting it towards waiting tasks.
        if not any(pool.values()) or (is_outdated and need.name != RUNNING):
            break
        cover(number, need.count)
        is_outdated |= need.name == RUNNING and left[number] > 0
    return left


def allows(need: Need, agent: AgentRow) -> bool:
    """Return whether an agent satisfies the placement constraints of `need`."""
    if need.agent_id and need.agent_id != agent.agent_id:
        return False
    return need.where is ANYWHERE or need.where.allows(agent.agent_id, agent.host)


def allocated(view: ClusterView, framework_id: str, role: str) -> Quantities:
    """Return the resources allocated to a framework in a role.

    Outstanding offers are excluded, because the framework may be unable to use them.
    """
    held = view.held(framework_id, role)
    offered = view.offered_to(framework_id, role)
    return subtract(held, offered) if offered else held
