"""Reclaim what a new plan or interval no longer allows a consumer with `rebalance` to hold.

What other consumers want is reclaimed by a pass. This handles the surplus that nobody claims: above
a lowered limit, or on units that their owner no longer lends.
"""

from __future__ import annotations

from collections.abc import Iterator

from master.allocator.plan import reasons
from master.allocator.plan.state import PlanState
from master.allocator.quantities import dominant, subtract
from master.allocator.scheduler.notices import Notice
from master.allocator.scheduler.units import Unit, Units


def surplus(state: PlanState, units: Units, now_s: float) -> Iterator[Notice]:
    """Yield notices for the cheapest units that bring each such leaf within the hard rules."""
    for book in state.books.values():
        for leaf in (each for each in book.tree.leaves if each.settings.rebalance):
            held = dict(zip(book.names, book.held(leaf), strict=True))
            excess = subtract(held, book.available_when_idle(leaf))
            agent_ids = (
                a for a, on in book.holdings.items() if any(book.leaf(r) is leaf for _, r in on)
            )
            found = (
                unit for agent_id in (agent_ids if excess else ()) for unit in units.on(agent_id)
            )
            own = [unit for unit in dict.fromkeys(found) if book.leaf(unit.first.role) is leaf]

            def cost(unit: Unit, total: dict[str, int] = book.total) -> tuple[bool, bool, float]:
                size = sum(dominant(task.resources.scalars, total) for task in unit.tasks)
                return (
                    not unit.is_leaving,
                    bool(unit.first.unit.service),
                    size * (now_s - unit.since_s),
                )

            reason = reasons.rebalanced(book, leaf)
            for unit in sorted(own, key=cost):
                if not any(
                    name in excess for task in unit.tasks for name in task.resources.scalars
                ):
                    continue
                for task in unit.tasks:
                    excess = subtract(excess, task.resources.scalars)
                    if not unit.is_leaving:
                        yield Notice(task, "", reason, leaf.settings.reclaim_grace)
