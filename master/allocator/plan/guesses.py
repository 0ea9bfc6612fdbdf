"""Infer the demand of frameworks that declare no `Need`, and decide how much to reclaim for them.

Inferred demand may be wrong, so such a framework gets resources in growing steps. The first step
reclaims a quarter of what the consumer owns, or one task if the consumer already holds all that it
owns. Each task launched on reclaimed resources adds one task to the next step, so a fully used step
doubles.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final

from master.allocator.plan.book import Book
from master.allocator.plan.demand import EVIDENCE_S, State
from master.allocator.plan.state import DRIFT_FACTOR, PlanState
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities, subtract, times_in
from master.allocator.roles import Contender
from master.allocator.scheduler.scheduler import Scheduler
from master.allocator.scheduler.waits import LAPSE_S, Guess, Wait
from mesos_py.allocation import Grant, Need
from mesos_py.resources import Resources

FIRST_STEP_DIVISOR: Final = 4
# A framework that uses at least this fraction of a resource in an offer probably wants more.
HUNGRY_USE: Final = 0.9
# The delay between inferring new demand and the first scheduling pass that acts on it.
_FIRST_PASS_S: Final = 0.01


class Guesser:
    """The updater of `Scheduler.guesses`, the demand inferred for frameworks that declare none.

    The inferred demand is revised at most once per preemption round.

    Attributes:
        wake_s: When a cycle should run to revise the guesses.
    """

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._due_s = self._updated_s = self._passed_s = -math.inf
        self.wake_s = math.inf

    def hurry(self, contender: Contender) -> None:
        """Request an immediate update of a framework's inferred demand, if it has any."""
        if contender in self._scheduler.guesses:
            self._due_s = self.wake_s = -math.inf

    def before_cycle(self, state: PlanState, now_s: float, *, has_new_rules: bool) -> None:
        """Revise the inferred demand, if due, before the cycle's scheduling pass acts on it."""
        if has_new_rules or (self._scheduler.guesses and now_s >= self._due_s):
            self._update(state, now_s, now_s)

    def after_cycle(self, state: PlanState, now_s: float) -> None:
        """Revise the inferred demand if an allocation cycle left consumers below their targets."""
        self.wake_s = math.inf
        if self._scheduler.victim_policy is None or state.plan.rules.reclaim_on != "hungry":
            return
        lacking = (
            state.members_of(leaf) for b in state.books.values() for leaf in b.below_target()
        )
        undeclared = (one for members in lacking for one in members if not one.needs)
        ready_s = math.inf
        for contender in undeclared:
            ready_s = min(ready_s, state.demand.of(contender).lapsed_until_s)
            if ready_s <= now_s:
                break
        if ready_s > now_s and not self._scheduler.guesses:
            self.wake_s = ready_s
        elif now_s >= self._due_s:
            self._update(state, now_s, now_s + _FIRST_PASS_S)
        elif now_s > self._updated_s:
            self.wake_s = self._due_s

    def _update(self, state: PlanState, now_s: float, pass_s: float) -> None:
        scheduler, found = self._scheduler, {}
        if scheduler.victim_policy is not None:
            paid = {w.contender: w.paid for w in scheduler.waits if w.is_guess and w.paid}
            found = guesses(state, paid, now_s, is_unlimited=state.is_rebalancing)
        for contender in scheduler.guesses.keys() - found.keys():
            state.demand.forget_proof(contender)
        # If the inferred demand is unchanged, request a scheduling pass only occasionally. A pass
        # over a large plan is slow, and would rarely find anything new.
        is_overdue = now_s >= self._passed_s + DRIFT_FACTOR * state.refresh_s
        if found != scheduler.guesses or (found and is_overdue):
            scheduler.guesses, scheduler.wake_s = found, min(scheduler.wake_s, pass_s)
            self._passed_s = now_s
        self._updated_s, self._due_s = now_s, now_s + max(scheduler.interval_s, state.refresh_s)

    # --- Answers to offers -----------------------------------------------------------------------

    def launched(
        self,
        state: PlanState,
        book: Book,
        contender: Contender,
        offer: Grant,
        tasks: Sequence[Resources],
    ) -> bool:
        """Record the size of launched tasks. Return whether the framework may want more."""
        is_proof = self._paid_for(contender, offer.agent_id) is not None
        book.stale |= state.demand.record_launch(contender, tasks, is_proof=is_proof)
        if is_proof:
            self.hurry(contender)
        offered = offer.resources.plain.scalars
        for name, milli in state.demand.task_size(contender).items():
            used, total = milli * len(tasks), offered.get(name, 0)
            if used >= HUNGRY_USE * total or total - used < milli:
                book.stale |= state.demand.record_use(contender, book.group.name)
                return True
        return False

    def declined(
        self, state: PlanState, book: Book, contender: Contender, offer: Grant, now_s: float
    ) -> bool:
        """Record an unused offer. Return whether the framework may still want more."""
        if (wait := self._paid_for(contender, offer.agent_id)) is not None:
            state.demand.forget_proof(contender)
            state.demand.of(contender).lapsed_until_s = now_s + LAPSE_S
            self._scheduler.lapse(wait, now_s)
            self.hurry(contender)
            return False
        # An offer that was too small for a task says nothing about the demand.
        missing = subtract(state.guessed_size(book, contender), offer.resources.plain.scalars)
        return bool(missing.keys() - {"gpus"})

    def went_idle(
        self, state: PlanState, book: Book, contender: Contender, now_s: float, refuse_s: float
    ) -> None:
        """Assume that a framework wants no more resources, until a later offer tests it again."""
        poll_s = now_s + max(EVIDENCE_S, refuse_s)
        if state.demand.record_decline(contender, book.group.name, poll_s):
            self.hurry(contender)
            state.invalidate()

    def _paid_for(self, contender: Contender, agent_id: str) -> Wait | None:
        """Return the framework's `Wait` for which tasks were preempted on an agent, if any."""
        for booking in self._scheduler.calendar.on(agent_id):
            if booking.owner is contender and booking.wait.paid:
                return booking.wait
        return None


def guesses(
    state: PlanState, paid: Mapping[Contender, int], now_s: float, *, is_unlimited: bool
) -> dict[Contender, Guess]:
    """Infer a `Need` for each `HUNGRY` framework whose consumer is short of at least one task.

    Args:
        paid: By framework, the number of tasks for which resources are already being reclaimed.
        is_unlimited: Whether to request the consumer's whole deficit at once instead of in steps.
    """
    found: dict[Contender, Guess] = {}
    if state.plan.rules.reclaim_on != "hungry":
        return found
    lacking: list[tuple[Book, Node]] = []
    for book in state.books.values():
        leaves = list(book.below_target())
        holders = (book.leaf(role) for _, role in book.held_by)
        if leaves and (paid or any(map(book.has_surplus, holders))):
            lacking += ((book, leaf) for leaf in leaves)
    for book, leaf in sorted(lacking, key=lambda each: each[0].tier(each[1])):
        for one in state.members_of(leaf):
            evidence = state.demand.of(one)
            is_hungry = state.demand.state(one, book.group.name, now_s) is State.HUNGRY
            if one in found or not is_hungry or now_s < evidence.lapsed_until_s:
                continue
            size = state.guessed_size(book, one)
            step = _step(book, leaf, size, None if is_unlimited else evidence.proven)
            if count := max(step, paid.get(one, 0)):
                found[one] = Guess(Need(one.role, Resources(size), count), evidence.launched)
    return found


def _step(book: Book, leaf: Node, size: Quantities, proven: int | None) -> int:
    """Return the number of tasks to reclaim resources for in the next step.

    `proven` counts the tasks that the framework has launched on reclaimed resources. If `proven` is
    None, the step covers the leaf's whole deficit.
    """
    owned, held = book.guarantee(leaf), book.held(leaf)
    as_owner = _tasks_in({name: milli - held[name] for name, milli in owned.items()}, size)
    lacking = _tasks_in(book.deficit(leaf), size)
    if proven is None:
        return max(as_owner, lacking)
    if as_owner:
        # Limit this step to what the consumer owns. More is reclaimed only once all of that is in
        # use.
        first = math.ceil(_tasks_in(owned, size) / FIRST_STEP_DIVISOR)
        return min(first + proven, as_owner)
    if lacking and any(held.values()):
        # Use the unrounded target, because the scheduling pass never preempts for the amount that
        # rounding adds to a target.
        exact = {name: milli - held[name] for name, milli in book.exact_target(leaf).items()}
        lacking = min(lacking, _tasks_in(exact, size))
    return min(1 + proven, lacking)


def _tasks_in(amounts: Quantities, size: Quantities) -> int:
    """Return how many tasks of `size` fit in `amounts`, ignoring resources not in `amounts`."""
    named = {name: milli for name, milli in size.items() if name in amounts}
    return times_in(amounts, named) if named else 0
