"""Decide how much to reclaim for frameworks that do not declare needs.

Inferred demand may be wrong, so such a framework must prove it. The first step is a quarter of what
its consumer owns, or one task beyond that. Each task that it launches on reclaimed resources adds
one more, which doubles the step.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from master.allocator.plan.book import OWN, Book
from master.allocator.plan.demand import State
from master.allocator.plan.policy import guessed_size
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities, times_in
from master.allocator.roles import Contender
from master.allocator.scheduler.waits import Guess
from mesos_py.allocation import Need
from mesos_py.resources import Resources

FIRST_STEP_DIVISOR: Final = 4


def guesses(
    state: PlanState, paid: Mapping[Contender, int], now_s: float, *, is_unlimited: bool
) -> dict[Contender, Guess]:
    """Return a need for each hungry framework whose consumer lacks at least one of its tasks.

    `paid` is what is already being reclaimed for each. If `is_unlimited`, the need is all it lacks.
    """
    found: dict[Contender, Guess] = {}
    for name, book in state.books.items() if state.plan.rules.reclaim_on == "hungry" else ():
        if not paid and not any(min(book.deficit(leaf)) < 0 for leaf in book.tree.leaves):
            continue
        for leaf in book.below_target():
            for one in state.members_of(leaf):
                evidence = state.demand.of(one)
                is_hungry = state.demand.state(one, name, now_s) is State.HUNGRY
                if one in found or not is_hungry or now_s < evidence.lapsed_until_s:
                    continue
                size = guessed_size(state, book, one)
                lacking = _tasks_in(book, book.deficit(leaf), size)
                step = lacking if is_unlimited else _step(book, leaf, size, evidence.proven)
                if count := max(min(step, lacking), paid.get(one, 0)):
                    found[one] = Guess(Need(one.role, Resources(size), count), evidence.launched)
    return found


def _step(book: Book, leaf: Node, size: Quantities, proven: int) -> int:
    if book.key(leaf.index)[0] != OWN:
        return 1 + proven
    owned = tuple([room.column.owned[leaf.index] for room in book.rooms])
    missing = tuple([units - held for units, held in zip(owned, book.held(leaf), strict=True)])
    named = {
        name: size[name]
        for name, units in zip(book.names, owned, strict=True)
        if units and name in size
    }
    first = -(-_tasks_in(book, owned, named) // FIRST_STEP_DIVISOR)
    # A guess goes beyond the ownership only after what is owned has been used.
    return max(1, min(first + proven, _tasks_in(book, missing, named)))


def _tasks_in(book: Book, amounts: tuple[int, ...], size: Quantities) -> int:
    counted = {name: milli for name, milli in size.items() if name in book.names}
    return times_in(dict(zip(book.names, amounts, strict=True)), counted) if counted else 0
