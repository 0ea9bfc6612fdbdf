"""Find resources for waiting tasks: use free resources, else borrow CPUs, else preempt tasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from master.allocator.scheduler import topology
from master.allocator.scheduler.lending import Lending
from master.allocator.scheduler.model import Model
from master.allocator.scheduler.placing import Placer
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.preempting import Preemptor
from master.allocator.scheduler.prices import Price, total_price
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import Wait


class Request(NamedTuple):
    """The limits on what one `Wait` may get in its turn of a scheduling pass.

    Attributes:
        most: The maximum number of tasks to place on free resources.
        more: The maximum number of tasks to borrow or preempt for. Ignored for a gang.
        is_entitled: Whether the next task or gang is within its fair share or guarantee.
        is_reserved: Whether the search is on the agents of the role's advance reservation.
        has_room_elsewhere: Whether all of the waiting tasks would fit on free resources.
    """

    most: int
    more: int
    is_entitled: bool
    is_reserved: bool = False
    has_room_elsewhere: bool = False


class RoomMaker:
    """A helper that finds resources for a task or gang by placing, borrowing or preempting.

    The helper also applies a gang's topology constraint, such as running on a single rack.
    """

    def __init__(
        self, model: Model, placer: Placer, lending: Lending, preemptor: Preemptor
    ) -> None:
        self._model = model
        self._placer = placer
        self._lending = lending
        self._preemptor = preemptor

    def make(self, wait: Wait, verdict: Verdict, request: Request, pools: Sequence[Pool]) -> int:
        """Place tasks of `wait` and return their number. The caller must undo a partial gang."""
        if not wait.need.same:
            return self._anywhere(wait, verdict, request, pools)
        model, mark = self._model, self._model.mark()
        seats = self._placer.seats_by_value(wait, pools)
        for area in topology.areas_with_room(model, wait, seats):
            inside = topology.within(model, wait, pools, area)
            if self._placer.place(wait, verdict, request.most, inside) == request.most:
                return request.most
            model.undo(mark)
        if wait.need.same_is_preferred:
            return self._anywhere(wait, verdict, request, pools)
        verdict.is_entitled = request.is_entitled
        agents = sum(pool.agents for pool in pools) or model.policy.reach.everywhere
        prices = {
            area: price
            for area in topology.areas_to_free(model, wait, seats, agents)
            if (
                price := self._price(
                    wait, verdict, request, topology.within(model, wait, pools, area)
                )
            )
        }
        if not prices:
            return 0
        cheapest = min(prices, key=prices.__getitem__)
        return self._anywhere(wait, verdict, request, topology.within(model, wait, pools, cheapest))

    def last_area(self, wait: Wait) -> list[Pool]:
        """Return the agents, such as one rack, where tasks were already preempted for a gang.

        The result is empty if the gang has no required topology constraint.
        """
        model, need = self._model, wait.need
        if not need.same or need.same_is_preferred:
            return []
        area = model.policy.reach.areas(need.same).get(topology.last_value(model, wait) or "", 0)
        return topology.within(model, wait, (), area) or [model.policy.pools[0]._replace(agents=0)]

    def _price(
        self, wait: Wait, verdict: Verdict, request: Request, pools: Sequence[Pool]
    ) -> Price | None:
        """Return the preemption cost of fitting a gang in `pools`, or None if it cannot fit.

        The trial is undone before returning.
        """
        model, budget, mark = self._model, self._preemptor.budget, self._model.mark()
        trial, spent = replace(verdict, victims=[], declined={}), replace(budget.spent)
        placed = self._anywhere(wait, trial, request, pools)
        model.undo(mark)
        budget.spent, verdict.obstacle_at = spent, trial.obstacle_at
        return total_price(trial.victims) if placed == request.most else None

    def _anywhere(
        self, wait: Wait, verdict: Verdict, request: Request, pools: Sequence[Pool]
    ) -> int:
        model = self._model
        placed = self._placer.place(wait, verdict, request.most, pools)
        if placed >= wait.together:
            return placed
        verdict.is_entitled = request.is_entitled
        more, mark = request.most - placed if wait.need.gang else request.more, model.mark()
        if request.is_reserved:
            # Do not evict anything if the tasks can start on free resources outside the
            # reservation.
            if not request.has_room_elsewhere:
                placed += self._preemptor.evict(wait, verdict, more, pools)
            return placed
        # Do not borrow for tasks that would fit on resources that the framework declined.
        borrowing = self._lending.lend(wait, more - sum(verdict.declined.values()), pools)
        if placed + borrowing >= wait.together:
            return placed + borrowing
        model.undo(mark)
        # Do not preempt if the tasks can borrow CPUs once the current preemptions finish. Waiting
        # takes about as long as a new preemption, and loses less work.
        if not wait.paid and self._lending.can_lend_later(wait, wait.together - placed, pools):
            return placed
        return placed + self._preemptor.preempt(wait, verdict, more, pools)
