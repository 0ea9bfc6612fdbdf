"""One allocation cycle: match the free resources of agents to eligible frameworks."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from master.allocator.filters import blocked_until
from master.allocator.headroom import NOTHING, Part, Room, Stage
from master.allocator.roles import Contender
from master.allocator.sorter import OnFailure, Order
from mesos_py.allocation import AgentRow, ClusterView
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


class Outcome(NamedTuple):
    """The result of one allocation step on an agent.

    `winner` is granted `part` of `free`; it is None if no framework can use the remainder. `failed`
    is the exception raised while reading the agent's free resources, if any.
    """

    agent: AgentRow
    free: Resources
    winner: Contender | None = None
    part: Part = NOTHING
    failed: Exception | None = None


def obstacle(
    contender: Contender,
    agent: AgentRow,
    free: Resources,
    part: Part,
    now_s: float,
    anew: bool = False,
) -> str:
    """Return the skip code that prevents offering `part` to the contender, or "" if none."""
    if not contender.gpu_capable and "gpus" in agent.total.plain.scalars:
        return "gpu-only"
    if not part.resources:
        return part.code or "too-small"
    offered = part.whole
    refusals = contender.refusals.get(agent.agent_id) if not anew else None
    if refusals and blocked_until(refusals, offered, now_s, part.max_task_s) is not None:
        return "filtered"
    if contender.min_free and not any(map(offered.plain.contains, contender.min_free)):
        # If enough is free, report the rule that reduced the offer, not the agent's size.
        enough = part.code and any(map(free.plain.contains, contender.min_free))
        return part.code if enough else "too-small"
    if not contender.allows(agent.agent_id, agent.host):
        return "constraint"
    return ""


class Contest:
    """An allocation cycle that distributes free resources one agent at a time.

    The top-ranked eligible framework receives everything that `Headroom` allows. Frameworks are
    then re-ranked for the remainder. A framework whose record raises an exception is skipped for
    the rest of the cycle.
    """

    def __init__(
        self,
        view: ClusterView,
        ranking: Order,
        room: Room,
        now_s: float,
        on_failure: OnFailure,
        piecewise: bool = False,
        counted: bool = False,
    ) -> None:
        """Create a cycle; `Headroom.begin` must already have been called.

        `piecewise` limits each framework to one part of each agent. `counted` records skips in the
        contenders' statistics.
        """
        self._view = view
        self._ranking = ranking
        self._room = room
        self._now_s = now_s
        self._on_failure = on_failure
        self._piecewise = piecewise
        self._counted = counted
        self._broken: set[Contender] = set()
        # Grants of this cycle: by agent, and by (contender, agent, maximum task duration).
        self._granted: dict[str, Resources] = {}
        self._taken: dict[tuple[Contender, str, float | None], Resources] = {}
        # The contender through which a multi-role framework got its one part of an agent.
        self._sated: dict[tuple[str, str, float | None], Contender] = {}
        # Cache: (last contenders checked, number of exhausted roles, all exhausted).
        self._asked: tuple[Collection[Contender], int, bool] = ((), 0, False)

    def over(
        self, agents: Iterable[tuple[AgentRow, Collection[Contender] | None]]
    ) -> Iterator[Outcome]:
        """Allocate each agent among its candidate contenders (None means all).

        Yields one outcome per grant, then one without a winner for each agent visited.
        """
        for agent, who in agents:
            if who is None:
                self._room.ask_all(agent.agent_id)
            elif self._all_gone(who, agent):
                continue
            try:
                free = self._free(agent)
            except Exception as error:
                yield Outcome(agent, EMPTY, failed=error)
                continue
            enough = self._room.is_enough(agent, free)
            for stage in self._room.stages(free, enough) if free else ():
                served: set[Contender] = set()
                while free and (found := self._first(agent, free, stage, who, served, enough)):
                    yield Outcome(agent, free, *found)
                    free = self._take(agent, free, *found)
                    served.add(found[0])
            yield Outcome(agent, free)

    def _free(self, agent: AgentRow) -> Resources:
        if not agent.active:
            return EMPTY
        free = self._view.free(agent.agent_id)
        granted = self._granted.get(agent.agent_id)
        return free if granted is None else free - granted

    def _all_gone(self, who: Collection[Contender], agent: AgentRow) -> bool:
        gone = self._room.gone(agent)
        if not gone:
            return False
        # Consecutive agents usually share the same collection of contenders.
        if self._asked[0] is not who or self._asked[1] != len(gone):
            self._asked = who, len(gone), all(contender.role in gone for contender in who)
        return self._asked[2]

    def _first(
        self,
        agent: AgentRow,
        free: Resources,
        stage: Stage,
        who: Collection[Contender] | None,
        served: Collection[Contender],
        enough: bool,
    ) -> tuple[Contender, Part] | None:
        if not self._room.leaves_something(agent, free, stage):
            return None
        agent_id, length_s = agent.agent_id, self._room.length_s(stage)
        gone = self._room.gone(agent)
        if stage == "needed":
            who = self._room.wanting(agent, free, who)
        for contender in self._ranking.walk(who, agent_id):
            if contender.role in gone or contender in self._broken or contender in served:
                continue
            if self._sated and stage != "needed":
                key = contender.framework_id, agent_id, length_s
                if self._sated.get(key, contender) is not contender:
                    continue
            taken = self._taken.get((contender, agent_id, length_s), EMPTY)
            try:
                part = self._room.part(contender, agent, free, stage, taken, enough=enough)
                anew = stage == "needed" and self._room.wanted[contender].anew
                code = obstacle(contender, agent, free, part, self._now_s, anew)
                if not code:
                    return contender, part
                # Contenders skipped in these stages are considered again in a later one.
                if self._counted and stage not in ("owed", "needed"):
                    contender.pass_over(code, agent_id, self._now_s)
            except Exception as error:
                self._broken.add(contender)
                self._on_failure(contender.framework_id, error)
        return None

    def _take(self, agent: AgentRow, free: Resources, winner: Contender, part: Part) -> Resources:
        """Record a grant and return the resources that remain free."""
        agent_id = agent.agent_id
        left = free - part.resources
        self._ranking.charge(winner, part.resources)
        self._room.charge(winner, agent, part, left)
        self._granted[agent_id] = self._granted.get(agent_id, EMPTY) + part.resources
        self._taken[winner, agent_id, part.max_task_s] = part.whole
        if self._piecewise:
            self._sated[winner.framework_id, agent_id, part.max_task_s] = winner
        return left


def hindrance(
    contender: Contender, agent: AgentRow, free: Resources, room: Room, now_s: float
) -> tuple[str, Part]:
    """Determine why the contender cannot be offered an active agent's free resources.

    Returns the skip code ("" if an offer is possible) and the part that it applies to.
    """
    enough = room.is_enough(agent, free)
    found = "", NOTHING
    for stage in room.lengths():
        part = room.part(contender, agent, free, stage, enough=enough)
        code = obstacle(contender, agent, free, part, now_s)
        if not code:
            return code, part
        if stage == "long" or part.resources:
            found = code, part
    return found
