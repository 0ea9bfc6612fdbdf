"""One pass over the waiting work: place each unit, else preempt for it, else book its start.

A pass changes nothing. Its result is the bookings and victims that the cluster should have now, and
the caller reconciles them with the previous ones.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from master.allocator.cycle import diagnose_skip
from master.allocator.filters import blocked_until
from master.allocator.needs import ORDINARY
from master.allocator.placement import can_host
from master.allocator.quantities import covers
from master.allocator.roles import Contender
from master.allocator.scheduler.calendar import Booking
from master.allocator.scheduler.future import find_start
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.order import Item, Order
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.rights import Claim, units_within_guarantee, units_within_share
from master.allocator.scheduler.units import CHEAP_S, Survey
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.victims import Budget, Choice, Search
from master.allocator.scheduler.waits import Wait
from master.allocator.sorter import OnFailure
from mesos_py.victims import VictimPolicy

# The most tasks, apart from gangs, that one pass places. Ordinary offers hand out the rest.
_MAX_PLACED: Final = 2000
# The agents that a search for victims, and for a future start, reads in a large cluster.
_VICTIM_AGENTS: Final = 500
_BOOKING_AGENTS: Final = 64
# The most large sets of agents that one pass searches for victims.
_MAX_SURVEYS: Final = 8
# The most future bookings that one pass tries, and frameworks without needs that it leaves room for.
_MAX_BOOKINGS: Final = 8
_MAX_EARLIER: Final = 8


@dataclass(slots=True)
class Verdict:
    """What a pass has decided for one need.

    Attributes:
        left: The waiting tasks that have no place.
        obstacle: The skip code of what blocks the next of them, or "" if nothing does.
        obstacle_at: An agent on which a rule, a booking or a decline was the obstacle.
        is_entitled: Whether the blocked unit is within its share or guarantee.
        refusals: Why tasks above their share were not preempted for it.
        future: A part of its future booking, if it has one.
        ahead: A future booking of another need that is on agents that this need could use.
    """

    left: int
    obstacle: str = ""
    obstacle_at: Site | None = None
    is_entitled: bool = False
    has_searched: bool = False
    refusals: set[str] = field(default_factory=set)
    victims: list[Choice] = field(default_factory=list)
    future: Booking | None = None
    keeps_booking: bool = False
    ahead: Booking | None = None


class Preemption(NamedTuple):
    """The settings for preemption in one pass.

    Attributes:
        victim_policy: None if revocation is off.
        is_round: Whether new victims may be chosen, or only earlier ones confirmed.
        exempt: The frameworks and roles whose transactions are preempting tasks themselves.
    """

    victim_policy: VictimPolicy | None
    is_round: bool
    exempt: Collection[tuple[str, str]]
    grace_s: float


class Pass:
    """A pass, and after `run` its result.

    Attributes:
        unbound: Placements that are left to the offers, which may go to another framework first.
        wake_s: When time alone may change the result.
    """

    def __init__(
        self,
        model: Model,
        vacancies: Vacancies,
        preemption: Preemption,
        on_failure: OnFailure,
        *,
        is_thorough: bool = False,
    ) -> None:
        """Create a pass. A thorough one also examines hopeless victims, to say why they are spared."""
        self.is_round = preemption.is_round and not model.policy.is_paused
        self.preempts = preemption.victim_policy is not None
        self._is_thorough = is_thorough
        self._surveys: dict[tuple[Mask, int], Survey] = {}
        self.model = model
        self._policy = model.policy
        self._vacancies = vacancies
        self._preemption = preemption
        self._on_failure = on_failure
        self.verdicts = {wait: Verdict(wait.count) for wait in self._policy.waits}
        self.unbound: set[Booking] = set()
        self.budget = Budget()
        self.wake_s = math.inf
        # The frameworks without needs that came earlier in the order.
        self._earlier: list[Contender] = []
        # Each future booking, with all agents that its need could use.
        self._booked: list[tuple[Mask, Booking]] = []
        self._tries = 0
        self._free_sites: dict[Wait, tuple[Site | None, Iterator[Site]]] = {}
        # The first blocked need of each kind. A queue of equal jobs is examined only once.
        self._blocked: dict[Hashable, Verdict] = {}

    def run(self) -> None:
        waits, policy = self._policy.waits, self._policy
        for wait in waits:
            if wait.paid:
                self._serve(wait, wait.paid, is_firm=True, may_block=False)
        self._serve_guarantees()
        for wait in sorted((w for w in waits if w.keeps_booking), key=lambda w: w.since_s):
            is_served = self.verdicts[wait].left < wait.count or self.verdicts[wait].obstacle
            if not is_served and not any(self._comes_before(other, wait) for other in waits):
                self._serve(wait, 1, is_firm=True)
        waiting = {wait.contender for wait in waits}
        others = (c for c in policy.roster.all_contenders() if c.contending and c not in waiting)
        beyond = self._serve_in_order([*self._unserved(waits), *others], defers=True)
        self._serve_in_order(beyond, defers=False)

    def _unserved(self, waits: Iterable[Wait]) -> list[Wait]:
        return [w for w in waits if self.verdicts[w].left and not self.verdicts[w].obstacle]

    def _comes_before(self, other: Wait, holder: Wait) -> bool:
        """Return whether a waiting need takes precedence over the holder of a future booking."""
        if not self.verdicts[other].left:
            return False
        is_same_owner = other.contender.owner == holder.contender.owner
        if is_same_owner and other.rank > holder.rank:
            return self._overlaps(other, holder)
        outranks = self._policy.ranking.outranks(other.contender, holder.contender)
        return outranks and self._overlaps(other, holder)

    def _overlaps(self, one: Wait, other: Wait) -> bool:
        return bool(self._mask(one) & self._mask(other))

    def _mask(self, wait: Wait) -> Mask:
        return self._policy.reach.of_need(wait.contender, wait.need)

    # --- The order -------------------------------------------------------------------------------

    def _serve_guarantees(self) -> None:
        """Serve the units that a guarantee or ownership covers. No booking delays them."""
        policy = self._policy
        if not any(node.guarantee for pool in policy.pools for node in pool.shares.nodes.values()):
            return
        allowed = {
            wait: units_within_guarantee(policy, wait) for wait in self._unserved(policy.waits)
        }
        order = Order(policy, (wait for wait, count in allowed.items() if count))
        while isinstance(wait := order.first(), Wait):
            verdict = self.verdicts[wait]
            count = min(allowed[wait], units_within_guarantee(policy, wait), verdict.left)
            if count < wait.together:
                order.advance(is_done=True)
                continue
            pools: list[Pool] = []
            if policy.reclaims_first and len(policy.pools) > 1 and not wait.need.gang:
                preferred = policy.pools_for(wait.contender)
                pools = [p for p in preferred if units_within_guarantee(policy, wait, [p])]
            served = self._serve(wait, 1, count, pools, is_firm=True, may_block=not pools)
            allowed[wait] -= served
            order.advance(is_done=not served)

    def _serve_in_order(self, items: Iterable[Item], *, defers: bool) -> list[Wait]:
        """Serve one unit at a time. If `defers`, return the needs that fit but exceed their share.

        Resources that went to those first could be preempted again for a need within its share.
        """
        order, beyond = Order(self._policy, items), list[Wait]()
        while (item := order.first()) is not None:
            if isinstance(item, Contender):
                self._earlier += [item] if len(self._earlier) < _MAX_EARLIER else []
                order.advance(is_done=True)
                continue
            verdict, within = self.verdicts[item], units_within_share(self._policy, item)
            if (
                defers
                and within < item.together
                and order.size + len(beyond) > 1
                and self._fits(item)
            ):
                beyond.append(item)
            elif len(self.model.bookings) < _MAX_PLACED or item.need.gang:
                step = 1 if order.size + len(beyond) > 1 else min(verdict.left, _MAX_PLACED)
                is_chance = self._policy.ranking.by_chance and within < item.together
                served = self._serve(
                    item, min(step, within or step), verdict.left, is_bound=not is_chance
                )
                if served and verdict.left:
                    order.advance(is_done=False)
                    continue
            order.advance(is_done=True)
        return beyond

    # --- One need --------------------------------------------------------------------------------

    def _serve(
        self,
        wait: Wait,
        count: int,
        preempt_count: int = 0,
        pools: Sequence[Pool] = (),
        *,
        is_firm: bool = False,
        is_bound: bool = True,
        may_block: bool = True,
    ) -> int:
        """Find room for `count` tasks, or for a whole gang. Return the number of tasks placed.

        If nothing is free, tasks are preempted for up to `preempt_count` tasks at once.
        """
        model, verdict = self.model, self.verdicts[wait]
        count = verdict.left if wait.need.gang else min(count, verdict.left)
        if may_block and (same := self._blocked.get(_kind(wait))) is not None:
            self._block_like(wait, same)
            return 0
        mark, first = model.mark(), len(model.bookings)
        is_entitled = wait.need.gang and self._is_entitled(wait)
        placed = self._place(wait, count, pools)
        if placed < count and (not placed or wait.need.gang or not preempt_count):
            is_entitled = is_entitled if wait.need.gang else self._is_entitled(wait)
            wanted = count if wait.need.gang else max(count, preempt_count)
            placed += self._preempt(
                wait, wanted - placed, pools, is_entitled, is_new=may_block or bool(pools)
            )
        if wait.need.gang and placed < count:
            model.undo(mark)
            placed = 0
        is_firm = is_firm or wait.need.gang or bool(verdict.victims)
        for booking in model.bookings[first:]:
            booking.is_firm = is_firm
            is_left = not is_bound or wait.is_guess or self._is_wanted_earlier(booking)
            self.unbound.update([booking] if is_left and not is_firm else ())
        verdict.left -= placed
        if not placed and may_block:
            self._block(wait, is_entitled)
        return placed

    def _is_entitled(self, wait: Wait) -> bool:
        policy, count = self._policy, wait.together
        return (
            units_within_share(policy, wait) >= count
            or units_within_guarantee(policy, wait) >= count
        )

    def _is_wanted_earlier(self, booking: Booking) -> bool:
        """Return whether a framework without needs that ranks higher could be offered the agent."""
        if not self._earlier:
            return False
        model, agent = self.model, self.model.site(booking.agent_id).agent
        free = self._policy.view.free(booking.agent_id)
        skips = (
            diagnose_skip(each, agent, free, model.rules, model.now_s) for each in self._earlier
        )
        return bool(free) and any(not code for code, _ in skips)

    def _fits(self, wait: Wait) -> bool:
        if _kind(wait) in self._blocked:
            return False
        mark = self.model.mark()
        fits = self._place(wait, wait.together, ()) == wait.together
        self.model.undo(mark)
        self._free_sites.pop(wait, None)
        return fits

    def _place(self, wait: Wait, count: int, pools: Iterable[Pool]) -> int:
        """Place up to `count` tasks on free resources, and note what stands in the way."""
        model, verdict, placed = self.model, self.verdicts[wait], 0
        # The search goes on where it stopped, unless a gang's tasks may have been taken back.
        resumes = not pools and not wait.need.gang
        site, sites = (resumes and self._free_sites.get(wait)) or (None, self._sites(wait, pools))
        while placed < count and (site := site or next(sites, None)) is not None:
            code = model.obstacle(wait, site) or self._declined(wait, site)
            if not code:
                model.place(wait, site)
                placed += 1
                continue
            if code != "nothing-free" or self._is_booked_away(wait, site):
                is_decisive = verdict.obstacle_at is None or code == "filtered"
                verdict.obstacle_at = site if is_decisive else verdict.obstacle_at
            site = None
        if resumes:
            self._free_sites[wait] = site, sites
        return placed

    def _sites(self, wait: Wait, pools: Iterable[Pool]) -> Iterator[Site]:
        """Yield the agents that may have room for a need, those of its last bookings first."""
        policy, mask, seen = self._policy, self._mask(wait), set[str]()
        for pool in pools or policy.pools_for(wait.contender):
            if not (agents := mask & pool.agents):
                continue
            known = [each for each in wait.agents if policy.reach.has(agents, each)]
            others = self._vacancies.with_room(
                policy.view, policy.reach, wait.need.resources, agents
            )
            for source in (known, others):
                for agent_id in source:
                    if agent_id in seen or not self.model.has(agent_id):
                        continue
                    seen.add(agent_id)
                    site = self.model.site(agent_id)
                    if can_host(wait.contender, wait.need, site.agent, policy.reach.reservations):
                        yield site

    def _declined(self, wait: Wait, site: Site) -> str:
        """Return "filtered" if the framework has declined room for the task on an agent.

        Firm bookings are offered regardless, because the framework may have declined only a part.
        """
        refusals = wait.contender.refusals.get(site.agent.agent_id)
        if not refusals or wait.need.gang or wait.paid or wait.keeps_booking or wait.has_grown:
            return ""
        is_blocked = blocked_until(refusals, wait.need.resources, self.model.now_s) is not None
        return "filtered" if is_blocked and wait.contender.contending else ""

    def _is_booked_away(self, wait: Wait, site: Site) -> bool:
        return site.future is not None and covers(site.unallocated.scalars, wait.size)

    def _preempt(
        self, wait: Wait, count: int, pools: Sequence[Pool], is_entitled: bool, *, is_new: bool
    ) -> int:
        """Choose victims for up to `count` tasks, and return how many tasks then fit.

        Without `is_new`, only the victims that already have a notice are confirmed.
        """
        model, verdict = self.model, self.verdicts[wait]
        victim_policy, _, exempt, grace_s = self._preemption
        at = verdict.obstacle_at
        is_declined = at is not None and self._declined(wait, at) and not model.obstacle(wait, at)
        if (
            victim_policy is None
            or verdict.has_searched
            or is_declined
            or wait.contender.pair in exempt
        ):
            return 0
        agent_ids = [each for each in wait.agents if wait.paid and model.has(each)]
        if is_new and self.is_round:
            mask = self._mask(wait) & (sum(pool.agents for pool in pools) or -1)
            agent_ids += self._agents_to_search(wait, mask, is_entitled)
        elif is_new and not self._policy.is_paused:
            self.wake_s = model.now_s
        if not agent_ids:
            return 0
        claim = Claim(
            model, wait, min(wait.entitled_s, model.now_s), is_round=is_new and self.is_round
        )
        search = Search(model, wait, claim, self.budget, victim_policy, self._on_failure, grace_s)
        placed, victims = search.run(list(dict.fromkeys(agent_ids)), count)
        verdict.victims += victims
        if is_new:
            verdict.has_searched = placed < count and not pools
            verdict.refusals |= claim.obstacles
            self.wake_s = min(self.wake_s, claim.wake_s)
        return placed

    def _agents_to_search(self, wait: Wait, mask: Mask, is_entitled: bool) -> Sequence[str]:
        """Return the agents on which a need may have the right to preempt something."""
        model, policy = self.model, self._policy
        key = mask, max(_VICTIM_AGENTS, 2 * wait.together)
        if key not in self._surveys:
            if len(self._surveys) >= _MAX_SURVEYS and mask.bit_count() > _VICTIM_AGENTS:
                return ()
            agent_ids = self._vacancies.sample(policy.reach, mask, (), key[1])
            self._surveys[key] = model.units.survey(agent_ids, model.now_s + CHEAP_S)
        survey = self._surveys[key]
        self.budget.is_exceeded |= is_entitled and mask.bit_count() > key[1]
        owners = (policy.roster.contender(*pair) for pair in survey.yielding)
        if (
            wait.rank > ORDINARY
            or policy.options.preempt
            or any(each is not None and each.owner == wait.contender.owner for each in owners)
        ):
            return survey.agent_ids
        if not is_entitled:
            return ()
        ripe_s = min(wait.entitled_s, model.now_s) + policy.options.fair_share_wait_s
        if (
            ripe_s <= model.now_s
            or policy.is_hurried
            or self._is_thorough
            or units_within_guarantee(policy, wait)
        ):
            return survey.agent_ids
        self.wake_s = min(self.wake_s, ripe_s)
        freed = (task.agent_id for unit in model.stopped for task in unit.tasks)
        return [*survey.with_cheap_work, *(each for each in freed if policy.reach.has(mask, each))]

    # --- Blocked needs ---------------------------------------------------------------------------

    def _block(self, wait: Wait, is_entitled: bool) -> None:
        """Record why a need's next unit waits, and book its start if no earlier unit has."""
        model, verdict = self.model, self.verdicts[wait]
        verdict.is_entitled, verdict.obstacle = is_entitled, "nothing-free"
        if (site := verdict.obstacle_at) is not None:
            code = model.obstacle(wait, site) or self._declined(wait, site)
            verdict.obstacle = code if code not in ("", "nothing-free") else "nothing-free"
        self._blocked[_kind(wait)] = verdict
        mask = self._mask(wait)
        for agents, booking in self._booked:
            if agents & mask or (not agents and booking.owner.role == wait.contender.role):
                verdict.ahead, mask = verdict.ahead or booking, mask & ~agents if agents else 0
        can_book = self._policy.options.hold_horizon_s and self._tries < _MAX_BOOKINGS
        if mask and can_book and verdict.obstacle != "filtered" and not wait.is_guess:
            self._book(wait, mask)

    def _block_like(self, wait: Wait, same: Verdict) -> None:
        verdict = self.verdicts[wait]
        verdict.obstacle, verdict.obstacle_at = same.obstacle, same.obstacle_at
        verdict.is_entitled, verdict.refusals = same.is_entitled, same.refusals
        verdict.ahead = same.future or same.ahead

    def _book(self, wait: Wait, mask: Mask) -> None:
        model, policy, verdict = self.model, self._policy, self.verdicts[wait]
        if not policy.reach.can_fit(wait.contender, wait.need, wait.together, mask):
            return
        self._tries += 1
        # Work beyond its share must not keep resources idle for tasks that may never end. The
        # horizon grows with the wait, so tasks of any finite length are waited for eventually.
        horizon_s = max(policy.options.hold_horizon_s, (model.now_s - wait.since_s) / 2)
        size = max(_BOOKING_AGENTS, 2 * wait.together)
        agent_ids = self._vacancies.sample(policy.reach, mask, wait.agents, size)
        found = find_start(model, wait, agent_ids, math.inf if verdict.is_entitled else horizon_s)
        if found is None or (found.is_large and not found.bookings[0].is_certain):
            self.wake_s = min(self.wake_s, model.now_s + max(horizon_s, CHEAP_S) / 8)
        if found is None:
            return
        verdict.future, verdict.keeps_booking = found.bookings[0], found.is_large
        if found.is_large or not found.is_for_rule:
            model.book(found.bookings)
            self._booked.append((0 if found.is_for_rule else mask, found.bookings[0]))


def _kind(wait: Wait) -> Hashable:
    """Return what makes two needs of a framework interchangeable for a pass."""
    need = wait.need
    where = need.agent_id, need.where, need.per_agent
    return (
        wait.contender,
        need.resources,
        wait.together,
        need.max_task_s,
        where,
        wait.rank,
        need.preemptible,
    )
