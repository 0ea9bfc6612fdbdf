"""Make room for one need: on free resources, else by pausing, else by preempting."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from master.allocator.scheduler import topology
from master.allocator.scheduler.model import Model
from master.allocator.scheduler.pausing import Pauser
from master.allocator.scheduler.placing import Placer
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.preempting import Preemptor
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.victims import Price, total_price
from master.allocator.scheduler.waits import Wait


class Request(NamedTuple):
    """What a need may have in its turn.

    Attributes:
        most: The most tasks to place on free resources.
        more: The most tasks to pause or preempt for, if nothing is free. A gang ignores it.
        is_entitled: Whether the next unit is within its share or guarantee.
        is_reserved: Whether the search is on the agents of the need's advance reservation.
        has_room_elsewhere: Whether all waiting tasks of the need would fit on free resources.
    """

    most: int
    more: int
    is_entitled: bool
    is_reserved: bool = False
    has_room_elsewhere: bool = False


class RoomMaker:
    """A helper that starts a unit by placing, pausing or preempting, within a gang's topology."""

    def __init__(self, model: Model, placer: Placer, pauser: Pauser, preemptor: Preemptor) -> None:
        self._model = model
        self._placer = placer
        self._pauser = pauser
        self._preemptor = preemptor

    def make(self, wait: Wait, verdict: Verdict, request: Request, pools: Sequence[Pool]) -> int:
        """Return how many tasks have found room. The caller must undo a partly placed gang."""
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
        """Return the agents to which earlier preemptions have tied a gang, or nothing."""
        model, need = self._model, wait.need
        if not need.same or need.same_is_preferred:
            return []
        area = model.policy.reach.areas(need.same).get(topology.last_value(model, wait) or "", 0)
        return topology.within(model, wait, (), area) or [model.policy.pools[0]._replace(agents=0)]

    def _price(
        self, wait: Wait, verdict: Verdict, request: Request, pools: Sequence[Pool]
    ) -> Price | None:
        """Return the price of making room for a gang in `pools`, or None if the gang cannot fit.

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
            # Do not evict tasks if the need can start on free resources outside the reservation.
            if not request.has_room_elsewhere:
                placed += self._preemptor.evict(wait, verdict, more, pools)
            return placed
        # Do not pause anything for tasks that would fit on resources that the framework declined.
        borrowing = self._pauser.lend(wait, more - sum(verdict.declined.values()), pools)
        if placed + borrowing >= wait.together:
            return placed + borrowing
        model.undo(mark)
        # Wait to borrow CPUs once another need's victims have exited. That takes about as long as
        # preempting, and loses less work.
        if not wait.paid and self._pauser.can_lend_later(wait, wait.together - placed, pools):
            return placed
        return placed + self._preemptor.preempt(wait, verdict, more, pools)
