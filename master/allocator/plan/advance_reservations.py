"""Combine advance reservations with a resource plan.

An advance reservation takes precedence over the plan. Its role may use the reserved resources even
if another consumer owns them, subject only to the role's limits. The reserved amount is also the
minimum target of the role's consumer, so the other consumers divide only the remainder.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator

from master.allocator.plan import limits
from master.allocator.plan.book import Book
from master.allocator.quantities import add, least, subtract
from master.allocator.scheduler import windows
from master.allocator.scheduler.units import Unit, Units
from mesos_py.allocation import AgentRow, Window


def allowance(book: Book, role: str, agent: AgentRow, own: Iterable[Window]) -> dict[str, int]:
    """Return how much more a role may take on an agent under its advance reservations, `own`."""
    leaf, own = book.leaf(role), list(own)
    held = book.holdings.get(agent.agent_id, {})
    loads = [windows.Load(holder, amounts, math.inf) for (_, holder), amounts in held.items()]
    unused = windows.unused(agent, own, loads, -math.inf)
    named = {name for each in own for name in windows.amounts_of(each, agent)}
    found = {}
    for room in book.rooms if unused else ():
        name, nodes = room.column.name, (leaf, *leaf.capped)
        others = book.other_rooms(name)
        left = min(
            limits.overall(room.column, node, others).left - sum(room.held[node.index : node.end])
            for node in nodes
        )
        # A resource that the reservation does not name is capped only by the limits. Otherwise,
        # reserved CPUs could be unusable for lack of memory.
        found[name] = max(0, min(left, unused.get(name, 0) if name in named else left))
    return found


def floors(
    book: Book, agents: Iterable[AgentRow], now_s: float, notice_s: float
) -> tuple[dict[int, dict[str, int]], float]:
    """Return each leaf consumer's advance-reserved resources, and when they next change."""
    found: dict[int, dict[str, int]] = {}
    changes_s = math.inf
    for agent in (each for each in agents if each.agent_id in book.sizes):
        counted = book.sizes[agent.agent_id].scalars
        for window in (each for each in agent.windows if each.role and now_s < each.end_s):
            is_due = window.start_s - notice_s <= now_s
            changes_s = min(changes_s, window.end_s if is_due else window.start_s - notice_s)
            if not is_due:
                continue
            # The subroles of the reserving role may belong to different leaf consumers. Credit each
            # of those consumers with what it uses on the agent. The unused remainder goes to the
            # consumer of the reserving role itself.
            left = least(windows.amounts_of(window, agent), counted)
            for (_, role), held in book.holdings.get(agent.agent_id, {}).items():
                if windows.is_for(window, role):
                    add(found.setdefault(book.leaf(role).index, {}), least(left, held))
                    left = subtract(left, held)
            add(found.setdefault(book.leaf(window.role).index, {}), left)
    return found, changes_s


def units_within(agent: AgentRow, units: Units, now_s: float) -> Iterator[Unit]:
    """Yield the tasks and gangs that run within an active advance reservation on an agent."""
    for window in (each for each in agent.windows if each.start_s <= now_s < each.end_s):
        left = windows.amounts_of(window, agent)
        for unit in units.on(agent.agent_id):
            tasks = unit.on(agent.agent_id)
            if windows.is_for(window, unit.first.role) and least(left, tasks[0].resources.scalars):
                yield unit
                for task in tasks:
                    left = subtract(left, task.resources.scalars)
