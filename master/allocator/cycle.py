"""One allocation cycle: match the free resources of agents to eligible frameworks."""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable, Iterator

from master.allocator.filters import blocked_until
from master.allocator.headroom import NOTHING, Headroom, Part
from master.allocator.offers import booked_part, ordinary_part
from master.allocator.roles import Contender
from master.allocator.sorter import OnFailure, Sorter
from master.allocator.work import BOOKED_STAGES, Stage
from mesos_py.allocation import AgentRow, ClusterView
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


class Outcome:
    """The result of one allocation step on an agent.

    `winner` is granted `part` of `free`; it is None if no framework can use the remainder. `failed`
    is the exception raised while reading the agent's free resources, if any.
    """

    def __init__(
        self,
        agent: AgentRow,
        free: Resources,
        winner: Contender | None = None,
        part: Part = NOTHING,
        failed: Exception | None = None,
    ) -> None:
        self.agent = agent
        self.free = free
        self.winner = winner
        self.part = part
        self.failed = failed


def skip_code(
    contender: Contender,
    agent: AgentRow,
    free: Resources,
    part: Part,
    now_s: float,
) -> str:
    """Return the skip code that prevents offering `part` to the contender, or "" if none."""
    if not contender.gpu_capable and "gpus" in agent.total.plain.scalars:
        # A framework without GPU support may use a GPU agent's surplus CPUs and memory. If `part`
        # has no GPUs, `allowance` has already reduced `part` to that surplus.
        is_surplus = contender.uses_gpu_surplus and "gpus" not in part.whole.plain.scalars
        if not is_surplus:
            return "gpu-only"
    if not part.resources:
        return part.code or "too-small"
    offered = part.whole
    refusals = contender.refusals.get(agent.agent_id)
    if refusals and blocked_until(refusals, offered, now_s, part.max_task_s) is not None:
        return "filtered"
    if contender.min_free and not contender.is_enough(offered):
        # If enough is free, report the rule that reduced the offer, not the agent's size.
        enough = part.code and any(map(free.plain.contains, contender.min_free))
        return part.code if enough else "too-small"
    if contender.constraint is not None and not contender.allows(agent.agent_id, agent.host):
        return "constraint"
    return ""


class Cycle:
    """An allocation cycle that distributes free resources one agent at a time.

    The top-ranked eligible framework receives everything that `allowance` allows. Frameworks are
    then re-ranked for the remainder. A framework whose record raises an exception is skipped for
    the rest of the cycle.
    """

    def __init__(
        self,
        view: ClusterView,
        sorter: Sorter,
        headroom: Headroom,
        now_s: float,
        on_failure: OnFailure,
        piecewise: bool = False,
        count_skips: bool = False,
    ) -> None:
        """Create a cycle; `Headroom.begin` must already have been called.

        `piecewise` limits each framework to one part of each agent. `count_skips` records skips in
        the contenders' statistics.
        """
        self._view = view
        self._sorter = sorter
        self._headroom = headroom
        self._now_s = now_s
        self._on_failure = on_failure
        self._piecewise = piecewise
        self._count_skips = count_skips
        self._broken: set[Contender] = set()
        # Grants of this cycle: by agent, and by (contender, agent, maximum task duration).
        self._granted: dict[str, Resources] = {}
        self._taken: dict[tuple[Contender, str, float | None], Resources] = {}
        self._backfills: set[tuple[Contender, str, float | None]] = set()
        # The contender through which a multi-role framework got its one part of an agent.
        self._part_winners: dict[tuple[str, str, float | None], Contender] = {}
        # Cache: (last contenders checked, number of exhausted roles, all exhausted).
        self._exhausted_cache: tuple[Collection[Contender], int, bool] = ((), 0, False)

    def run(
        self, agents: Iterable[tuple[AgentRow, Collection[Contender] | None]]
    ) -> Iterator[Outcome]:
        """Allocate each agent among its candidate contenders (None means all).

        Yields one outcome per grant, then one without a winner for each agent visited.
        """
        unrestricted, whole = self._headroom.is_unrestricted(), NOTHING
        calendar, by_targets = self._headroom.calendar, self._headroom.follows_only_targets()
        holds, has_bookings = self._headroom.holds, bool(calendar)
        for agent, contenders in agents:
            if contenders is None:
                self._headroom.clear_constrained(agent.agent_id)
            elif self._all_exhausted(contenders, agent):
                continue
            try:
                free = self._free(agent)
            except Exception as error:
                yield Outcome(agent, EMPTY, failed=error)
                continue
            is_whole = unrestricted and not (has_bookings and calendar.on(agent.agent_id))
            is_plain = not (free.has_reserved or holds.may_apply(agent))
            if (is_whole or by_targets) and free.scalars and is_plain:
                if whole.resources is not free:
                    whole = Part(free, (), None, free)
                if is_whole:
                    winner = self._first_taker(agent, whole, contenders)
                else:
                    winner = self._taker_by_targets(agent, whole, contenders)
                if winner is not None:
                    yield Outcome(agent, free, winner, whole)
                    self._sorter.charge(winner, free)
                    if by_targets:
                        self._headroom.charge_plan(winner, agent, free)
                    self._granted[agent.agent_id] = self._granted.get(agent.agent_id, EMPTY) + free
                    free = EMPTY
                if is_whole or winner is not None:
                    yield Outcome(agent, free)
                    continue
            yield from self._run_stages(agent, free, contenders)

    def _run_stages(
        self, agent: AgentRow, free: Resources, contenders: Collection[Contender] | None
    ) -> Iterator[Outcome]:
        enough = self._headroom.meets_min_share(agent, free)
        for stage in self._headroom.stages(agent, free, enough) if free else ():
            if stage in BOOKED_STAGES:
                free = yield from self._deliver(agent, free, stage)
                continue
            served: set[Contender] = set()
            while free and (
                found := self._find_winner(agent, free, stage, contenders, served, enough)
            ):
                yield Outcome(agent, free, *found)
                free = self._record_grant(agent, free, *found)
                served.add(found[0])
        yield Outcome(agent, free)

    def _deliver(
        self, agent: AgentRow, free: Resources, stage: Stage
    ) -> Generator[Outcome, None, Resources]:
        """Grant an agent's ready bookings to their frameworks, and return what remains free."""
        for booking in self._headroom.offerable(agent, stage):
            owner = booking.owner
            limit_s = booking.wait.need.max_task_s if booking.is_backfill else None
            key = owner, agent.agent_id, limit_s
            try:
                part = booked_part(
                    self._headroom, booking, agent, free, self._taken.get(key, EMPTY)
                )
                if skip_code(owner, agent, free, part, self._now_s):
                    continue
            except Exception as error:
                self._on_failure(owner.framework_id, error)
                continue
            yield Outcome(agent, free, owner, part)
            free = self._record_grant(agent, free, owner, part)
            self._backfills.add(key)
        return free

    def _free(self, agent: AgentRow) -> Resources:
        if not agent.active:
            return EMPTY
        free = self._view.free(agent.agent_id)
        granted = self._granted.get(agent.agent_id)
        return free if granted is None else free - granted

    def _all_exhausted(self, contenders: Collection[Contender], agent: AgentRow) -> bool:
        exhausted = self._headroom.exhausted_roles(agent)
        if not exhausted:
            return False
        # Consecutive agents usually share the same collection of contenders.
        if self._exhausted_cache[0] is not contenders or self._exhausted_cache[1] != len(exhausted):
            self._exhausted_cache = (
                contenders,
                len(exhausted),
                all(contender.role in exhausted for contender in contenders),
            )
        return self._exhausted_cache[2]

    def _first_taker(
        self, agent: AgentRow, whole: Part, contenders: Collection[Contender] | None
    ) -> Contender | None:
        """Do what `_find_winner` does, for the common case that no rule divides the agent."""
        for contender in self._sorter.walk(contenders, agent.agent_id):
            if contender in self._broken:
                continue
            try:
                code = skip_code(contender, agent, whole.resources, whole, self._now_s)
                if not code:
                    return contender
                if self._count_skips:
                    contender.record_skip(code, agent.agent_id, self._now_s)
            except Exception as error:
                self._broken.add(contender)
                self._on_failure(contender.framework_id, error)
        return None

    def _taker_by_targets(
        self, agent: AgentRow, whole: Part, contenders: Collection[Contender] | None
    ) -> Contender | None:
        """Return the framework that gets all free resources under the resource plan, if any."""
        free = whole.resources
        try:
            first = self._headroom.whole_taker(self._sorter, agent, free, contenders)
            if first is None or first in self._broken:
                return None
            return None if skip_code(first, agent, free, whole, self._now_s) else first
        except Exception:
            # Ignore the error here. `_run_stages` reads the same records next and reports it.
            return None

    def _find_winner(
        self,
        agent: AgentRow,
        free: Resources,
        stage: Stage,
        contenders: Collection[Contender] | None,
        served: Collection[Contender],
        enough: bool,
    ) -> tuple[Contender, Part] | None:
        if not self._headroom.can_grant_any(agent, free, stage):
            return None
        agent_id, length_s = agent.agent_id, self._headroom.max_duration_s(stage)
        exhausted = self._headroom.exhausted_roles(agent)
        for contender in self._headroom.order(self._sorter, stage, agent, contenders):
            if contender.role in exhausted or contender in self._broken or contender in served:
                continue
            if self._part_winners:
                key = contender.framework_id, agent_id, length_s
                if self._part_winners.get(key, contender) is not contender:
                    continue
            taken = self._taken.get((contender, agent_id, length_s), EMPTY)
            if length_s is not None and (contender, agent_id, length_s) in self._backfills:
                # Skip a framework that has a backfill grant here with the same time limit. A new
                # grant would be merged with it, although only the new one uses the short-task
                # share.
                continue
            try:
                part = ordinary_part(
                    self._headroom, contender, agent, free, stage, taken, enough=enough
                )
                code = skip_code(contender, agent, free, part, self._now_s)
                if not code:
                    return contender, part
                # Every contender is considered in these stages, so count each skip only there.
                if self._count_skips and stage in ("long", "short"):
                    contender.record_skip(code, agent_id, self._now_s)
            except Exception as error:
                self._broken.add(contender)
                self._on_failure(contender.framework_id, error)
        return None

    def _record_grant(
        self, agent: AgentRow, free: Resources, winner: Contender, part: Part
    ) -> Resources:
        """Record a grant and return the resources that remain free."""
        agent_id = agent.agent_id
        left = free - part.resources
        self._sorter.charge(winner, part.resources)
        self._headroom.charge(winner, agent, part, left)
        self._granted[agent_id] = self._granted.get(agent_id, EMPTY) + part.resources
        self._taken[winner, agent_id, part.max_task_s] = part.whole
        if self._piecewise:
            self._part_winners[winner.framework_id, agent_id, part.max_task_s] = winner
        return left


def diagnose_skip(
    contender: Contender, agent: AgentRow, free: Resources, headroom: Headroom, now_s: float
) -> tuple[str, Part]:
    """Determine why the contender cannot be offered an active agent's free resources.

    Returns the skip code ("" if an offer is possible) and the part that it applies to.
    """
    enough = headroom.meets_min_share(agent, free)
    found = "", NOTHING
    for stage in headroom.general_stages():
        part = ordinary_part(headroom, contender, agent, free, stage, enough=enough)
        code = skip_code(contender, agent, free, part, now_s)
        if not code:
            return code, part
        if stage == "long" or part.resources:
            found = code, part
    return found
