"""Shorten the cycle for the common offer under a plan: a whole agent to one framework."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from master.allocator.cycle import Cycle, Outcome, skip_code
from master.allocator.headroom import NOTHING, Part
from master.allocator.plan.headroom import PlanHeadroom
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow
from mesos_py.resources.vector import EMPTY


class PlanCycle(Cycle):
    """A `Cycle` that skips the stages if the first framework may take all that is free.

    The stages would give the same result.
    """

    _headroom: PlanHeadroom
    # The last part, which equal agents share.
    _whole = NOTHING

    def run(
        self, agents: Iterable[tuple[AgentRow, Collection[Contender] | None]]
    ) -> Iterator[Outcome]:
        if not self._headroom.follows_only_targets():
            yield from super().run(agents)
            return
        for agent, contenders in agents:
            try:
                outcome = self._grant_whole(agent, contenders)
            except Exception:  # The stages read the same records, and report the broken one.
                outcome = None
            if outcome is None:
                yield from super().run([(agent, contenders)])
            else:
                yield outcome
                yield Outcome(agent, EMPTY)

    def _grant_whole(
        self, agent: AgentRow, contenders: Collection[Contender] | None
    ) -> Outcome | None:
        free = self._free(agent)
        if free.has_reserved:
            return None
        winner = self._headroom.whole_taker(self._sorter, agent, free, contenders)
        if self._whole.resources is not free:
            self._whole = Part(free, "", None, free)
        if winner is None or winner in self._broken:
            return None
        if skip_code(winner, agent, free, self._whole, self._now_s):
            return None
        self._sorter.charge(winner, free)
        self._headroom.charge_plan(winner, agent, free)
        return Outcome(agent, free, winner, self._whole)
