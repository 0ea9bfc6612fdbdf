"""Run one scheduling pass over all waiting tasks and gangs.

For each, the pass tries free resources, then borrowing CPUs or preempting, and finally booking
a later start. A pass has no side effects. Its result is the bookings and victims that the cluster
should have now, which the caller reconciles with the previous result.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Sequence
from itertools import takewhile
from operator import attrgetter
from typing import Final

from master.allocator.cycle import diagnose_skip
from master.allocator.needs import RUNNING
from master.allocator.quantities import scaled, withhold
from master.allocator.roles import Contender
from master.allocator.scheduler import topology
from master.allocator.scheduler.calendar import Booking
from master.allocator.scheduler.entitlement import (
    is_below_share,
    units_within_guarantee,
    units_within_share,
)
from master.allocator.scheduler.future import Booker
from master.allocator.scheduler.lending import Lending
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.order import Item, Order
from master.allocator.scheduler.placing import Placer
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.preempting import Preemption, Preemptor
from master.allocator.scheduler.room import Request, RoomMaker
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import Wait

# The maximum number of tasks that one scheduling pass places, apart from gangs. Further tasks get
# their resources through ordinary offers.
_MAX_PLACED: Final = 2000
# The maximum number of higher-ranked frameworks that `_is_wanted` checks for each placement.
_MAX_EARLIER: Final = 8


class Pass:
    """One scheduling pass, which holds its result after `run` returns.

    Attributes:
        unbound: The non-binding placements. Their resources go through ordinary offers, which
            another framework may get first.
    """

    def __init__(self, model: Model, vacancies: Vacancies, preemption: Preemption) -> None:
        self.model = model
        self.preemptor = Preemptor(model, vacancies, preemption)
        self.verdicts = {wait: Verdict(wait.count) for wait in model.policy.waits}
        self.verdicts |= {wait: Verdict(wait.count, "limit") for wait in model.policy.capped}
        # Unlike `Policy.caps`, this also counts future starts, so nobody books beyond a cap.
        self._bookable = model.policy.new_caps()
        self.unbound: set[Booking] = set()
        self._policy = model.policy
        self._review_s = math.inf
        self._placer = Placer(model, vacancies)
        self.lending = Lending(model, vacancies, is_enabled=preemption.victim_policy is not None)
        self._room = RoomMaker(model, self._placer, self.lending, self.preemptor)
        self._booker = Booker(model, vacancies)
        # The frameworks that have had their turn in the fair-share order without declaring waiting
        # tasks. They get no bookings, but may still want an ordinary offer.
        self._earlier: list[Contender] = []
        # By `Wait.kind`, the verdict of the first blocked request. Equivalent requests copy that
        # verdict instead of repeating the search.
        self._blocked: dict[Hashable, Verdict] = {}

    @property
    def wake_s(self) -> float:
        """The earliest time at which a new pass could decide differently, if nothing changes."""
        return min(self.preemptor.wake_s, self.lending.wake_s, self._booker.wake_s, self._review_s)

    def is_certain(self, wait: Wait) -> bool:
        """Return whether users may be told that the booked start of `wait` cannot slip.

        Only a pass that is applied makes a promise, so a dry run repeats those that `wait` has. A
        start that is computed during a preemption counts on victims that may yet be spared.
        """
        return self.verdicts[wait].is_promised and wait.is_promised and not self.model.stopped

    def run(self) -> None:
        """Serve all waiting tasks.

        Work for which tasks were already preempted comes first. Next come services that a drain
        displaces, advance reservations, guarantees and work with a future booking. The remaining
        work is served in fair-share order.
        """
        waits = self._policy.waits
        self._count_displaced(-1)
        # Confirm the oldest preemptions first, so that newer requests cannot take the resources
        # that those preemptions free. A right to preempt can also depend on earlier victims.
        paid = (each for each in waits if each.paid)
        for wait in sorted(paid, key=attrgetter("preempted_s", "preempted_turn")):
            self._confirm(wait)
        for wait, leaving in self._policy.displaced.items():
            while (count := len(leaving) - self.model.placed_count(wait)) > 0:
                if not self._serve(wait, count, count, is_firm=True):
                    break
        self._count_displaced(1)
        # `capped` is in each user's order, so this keeps the first entry of each user.
        for wait in {w.contender.owner: w for w in reversed(self._policy.capped)}.values():
            self.preemptor.preempt_at_cap(wait, self.verdicts[wait])
        self._serve_reservations()
        self._serve_guarantees()
        for wait in (each for each in self._unserved() if each.need.surge):
            # A service that restarts an instance must not lose the room to a booking.
            if (count := units_within_share(self._policy, wait)) and self._placer.fits(wait):
                self._serve(wait, count, 0)
        self._serve_bookings()
        waiting = {wait.contender for wait in (*self.verdicts, *self._policy.impossible)}
        contenders = self._policy.roster.all_contenders()
        idle = (each for each in contenders if each.contending and each not in waiting)
        # Skip a framework that has all the tasks it declared and that declines offers.
        others = [each for each in idle if not (each.needs and each.declined)]
        self._serve_in_order([*self._unserved(), *others])
        if self.model.rules.has_rules:
            self.unbound = set(filter(self._is_allowed_unbound, self.unbound))

    def _count_displaced(self, sign: int) -> None:
        """Add or remove the quota of the draining instances whose successors are not placed."""
        model = self.model
        for wait, leaving in self._policy.displaced.items():
            for task in leaving[model.placed_count(wait) :]:
                model.charge(wait, model.site(task.agent_id), scaled(task.resources.scalars, sign))

    def _unserved(self) -> list[Wait]:
        return [wait for wait, each in self.verdicts.items() if each.left and not each.obstacle]

    # --- The order -------------------------------------------------------------------------------

    def _serve_reservations(self) -> None:
        """Serve the waiting tasks that an advance reservation covers, on the reserved agents."""
        model, policy, waits = self.model, self._policy, self._unserved()
        agents = {
            role: [a for a in policy.reach.with_windows if model.rules.has_reservation(role, a)]
            for role in {wait.contender.role for wait in waits}
        }
        order = Order(policy, (wait for wait in waits if agents[wait.contender.role]))
        while isinstance(wait := order.first(), Wait):
            own, served = agents[wait.contender.role], 0
            sites = model.sites_for(wait, (each.agent_id for each in own))
            seats = {site.agent.agent_id: model.reserved_seats(wait, site) for site in sites}
            count = min(sum(seats.values()), self.verdicts[wait].left)
            mask = policy.reach.mask_of(each for each in own if seats.get(each.agent_id))
            if count >= wait.together and (pools := topology.within(model, wait, (), mask)):
                # Competing requests take turns. Place several tasks per turn, so that a large
                # reservation fills quickly.
                count = math.ceil(count / order.size**2)
                served = self._serve(wait, count, count, pools, is_firm=True, is_reserved=True)
            order.advance(is_done=not served)

    def _has_room_elsewhere(self, wait: Wait) -> bool:
        """Return whether all remaining tasks of `wait` fit on free, unbooked resources."""
        count = min(self.verdicts[wait].left, _MAX_PLACED)
        has_room = self._placer.fits(wait, count, self._placer.booked)
        if has_room:
            # Check again soon, because other tasks may take or book those free resources first.
            self._review_s = self.model.now_s
        return has_room

    def _serve_guarantees(self) -> None:
        """Serve the tasks within a role guarantee or plan ownership, ahead of future bookings."""
        policy = self._policy
        if not any(node.guarantee for pool in policy.pools for node in pool.shares.nodes.values()):
            return
        # Cap the number of tasks for each `Wait` up front. The count in the loop is not enough,
        # because it does not fall if a task is placed outside the `Pool` that has the guarantee.
        allowed = {wait: units_within_guarantee(policy, wait) for wait in self._unserved()}
        order = Order(policy, (wait for wait, count in allowed.items() if count))
        while isinstance(wait := order.first(), Wait):
            count = min(allowed[wait], units_within_guarantee(policy, wait))
            served = 0
            if min(count, self.verdicts[wait].left) >= wait.together:
                served = self._serve(wait, 1, count, self._owned_pools(wait), is_firm=True)
            allowed[wait] -= served
            order.advance(is_done=not served)

    def _serve_bookings(self) -> None:
        """Serve the work that has booked a later start, in the order of the bookings."""
        for wait in self._booked_in_order():
            verdict = self.verdicts[wait]
            if verdict.left < wait.count or verdict.obstacle:
                continue
            if not wait.keeps_booking:
                if wait.borrowing or self._placer.fits(wait):
                    self._serve(wait, 1, wait.borrowing)
            elif not self._hand_over(wait):
                self._serve(wait, 1, verdict.left, is_firm=True)

    def _booked_in_order(self) -> list[Wait]:
        """Return the work that keeps a later start, and the work that is about to launch."""
        holders = [each for each in self._policy.waits if each.keeps_booking]
        holders.sort(key=attrgetter("booked_s"))
        # Only the last bookings can be given up, so that no task falls behind a later booking.
        while holders and self._returns_to_order(holders[-1]):
            holders.pop()
        # Work that is about to launch on a ready booking stays ahead of newer bookings too.
        ready = [w for w in self._policy.waits if w.ready_s < math.inf and not w.keeps_booking]
        waits = sorted([*ready, *holders], key=lambda each: min(each.ready_s, each.booked_s))
        if small := list(takewhile(attrgetter("is_small"), reversed(holders))):
            # A small task that has given way must not take the room back before it is used.
            first = waits.index(small[-1])
            waits[first:] = sorted(waits[first:], key=lambda each: not each.is_about_to_launch)
        return waits

    def _returns_to_order(self, wait: Wait) -> bool:
        """Return whether a booked task is small, and so takes its turn in the ordinary order."""
        if wait.is_about_to_launch or wait.is_promised:
            return False
        if not (wait.is_small and self._booker.is_smallest_waiting(wait)):
            return False
        # An exit lowers its user's share for a moment, which could let that user go first forever.
        # So once there is room, the order from before the exit holds, unless past usage counts.
        is_owed = is_below_share(self._policy, wait) and not self._policy.roster.past
        return not (is_owed and self._placer.fits(wait)) or self._has_weaker_claim(wait)

    def _has_weaker_claim(self, wait: Wait) -> bool:
        """Return whether `wait` is owed only part of a task, and other work a whole one."""
        policy, owner = self._policy, wait.contender.owner
        if units_within_share(policy, wait):
            return False
        others = (w for w in policy.waits if w.together == 1 and w.contender.owner != owner)
        return any(units_within_share(policy, w) and self._placer.fits(w) for w in others)

    def _hand_over(self, holder: Wait) -> bool:
        """Serve the work that precedes a booking. Return whether that work has taken its place.

        Such work belongs to the same user, or has a higher priority under the priority allocator.
        A service or an interactive task starts without costing `holder` its place.
        """
        policy, mine, agents = self._policy, holder.contender, self._policy.agents_for(holder)
        order = Order(
            policy,
            (
                each
                for each in self._unserved()
                if each.contender.owner == mine.owner
                or policy.ranking.outranks(each.contender, mine)
                if policy.agents_for(each) & agents
            ),
        )
        while isinstance(wait := order.first(), Wait) and wait is not holder:
            verdict = self.verdicts[wait]
            if wait.kind in self._blocked:
                verdict.block_like(self._blocked[wait.kind])
            elif self._may_precede(wait, holder) and self._competes(wait, holder):
                served = self._serve(wait, 1, verdict.left, is_firm=True)
                is_extra = (wait.need.service or wait.need.interactive) and not verdict.left
                if (served and not is_extra) or (verdict.keeps_booking and not verdict.is_small):
                    return True
            order.advance(is_done=True)
        return False

    def _may_precede(self, wait: Wait, holder: Wait) -> bool:
        """Return whether work that is ahead in its user's order may take the place of `holder`.

        A promised start gives way only if somebody has asked for that order. An older job that
        merely waits again, as after a failure, comes next.
        """
        if wait.need.name == RUNNING and not wait.need.service:
            # A task has exited, and its framework has yet to lower the count. Nothing waits.
            return False
        if not holder.is_promised or wait.contender.owner != holder.contender.owner:
            return True
        is_moved = wait.queued_s < wait.submitted_s or holder.queued_s > holder.submitted_s
        outranks = self._policy.ranking.outranks(wait.contender, holder.contender)
        return is_moved or outranks or wait.importance > holder.importance

    def _competes(self, wait: Wait, holder: Wait) -> bool:
        """Return whether serving `holder` first could keep the next task of `wait` waiting."""
        if self.model.rules.has_rules or self._placer.fits(holder):
            return True
        return not self._placer.fits(wait, 1, holder.agents)

    def _owned_pools(self, wait: Wait) -> list[Pool]:
        """Return the agent pools where `wait` has unused ownership, under a reclaim-first plan.

        An empty result means that the search is not restricted to particular pools.
        """
        policy = self._policy
        if not policy.reclaims_first or len(policy.pools) == 1 or wait.need.gang:
            return []
        pools = policy.pools_for(wait.contender)
        return [pool for pool in pools if units_within_guarantee(policy, wait, [pool])]

    def _serve_in_order(self, items: Iterable[Item]) -> None:
        """Serve the items in fair-share order, one task or gang at a time."""
        order = Order(self._policy, items)
        while (item := order.first()) is not None:
            is_done = True
            if isinstance(item, Contender):
                self._earlier.append(item)
            elif (same := self._blocked.get(item.kind)) is not None:
                self.verdicts[item].block_like(same)
            elif item.need.gang or len(self.model.bookings) < _MAX_PLACED:
                verdict = self.verdicts[item]
                count = 1 if order.size > 1 or self._earlier else _MAX_PLACED
                served = self._serve(item, count, verdict.left)
                is_done = not (served and verdict.left)
            order.advance(is_done=is_done)

    # --- One need --------------------------------------------------------------------------------

    def _confirm(self, wait: Wait) -> None:
        """Rebook the resources preempted for `wait`, if they are still wanted and allowed."""
        model, verdict = self.model, self.verdicts[wait]
        count = self._policy.within_caps(wait, wait.count if wait.need.gang else wait.paid)
        mark, first = model.mark(), len(model.bookings)
        # Prefer resources that have become free elsewhere, so that the victims can keep running.
        # Skip the agents that are booked for other work.
        booked = self._placer.booked.difference(wait.placed_on)
        pools = self._room.last_area(wait) or self._owned_pools(wait)
        placed = self._placer.place(wait, verdict, count, pools, booked)
        if placed < count:
            placed += self.preemptor.confirm(wait, verdict, count - placed, pools)
        if wait.need.gang and placed < count:
            model.undo(mark)
        self._record(wait, model.bookings[first:], is_firm=True)

    def _serve(
        self,
        wait: Wait,
        count: int,
        preempt_count: int,
        pools: Sequence[Pool] = (),
        *,
        is_firm: bool = False,
        is_reserved: bool = False,
    ) -> int:
        """Place up to `count` tasks or, if nothing is free, preempt for up to `preempt_count`.

        A gang is placed entirely or not at all. Returns the number of tasks placed. If none was
        placed, `wait` is marked as blocked, unless the search covered only the given `pools`.
        """
        model, verdict, is_gang = self.model, self.verdicts[wait], wait.need.gang
        most = self._policy.within_caps(wait, verdict.left)
        if wait in self._policy.capped:
            verdict.obstacle = "limit"
            return 0
        count, preempt_count = min(count, most), min(preempt_count, most)
        mark, first = model.mark(), len(model.bookings)
        verdict.is_guaranteed = units_within_guarantee(self._policy, wait) >= wait.together
        is_entitled = (
            verdict.is_guaranteed or units_within_share(self._policy, wait) >= wait.together
        )
        try:
            if wait.together > 1 and not pools and not self._placer.may_fit(wait):
                verdict.is_entitled = is_entitled
                if not wait.is_short and self.preemptor.is_hopeless(wait, verdict):
                    self._block(wait, verdict)
                    return 0
            count = verdict.left if is_gang else min(count, verdict.left)
            has_room = is_reserved and self._has_room_elsewhere(wait)
            more = min(preempt_count, verdict.left)
            request = Request(count, more, is_entitled, is_reserved, has_room)
            placed = self._room.make(wait, verdict, request, pools)
            if placed < wait.together:
                model.undo(mark)
                if not pools:
                    self._block(wait, verdict)
                return 0
        except Exception as error:
            # One framework's broken record must not keep the others from being served.
            model.undo(mark)
            model.on_failure(wait.contender.framework_id, error)
            return 0
        # `is_entitled` means that the framework is still owed resources. That holds while victims
        # are exiting, but not after a placement on free resources.
        verdict.is_entitled &= bool(verdict.victims)
        is_chance = self._policy.ranking.by_chance and not is_entitled
        # `_confirm` may have put earlier tasks of `wait` on free resources, leaving the preempted
        # resources for this task. Make the booking firm, so that no other framework gets them.
        is_firm |= bool(wait.paid) and is_entitled and not wait.is_guess
        self._record(wait, model.bookings[first:], is_firm=is_firm, is_chance=is_chance)
        return placed

    def _record(
        self, wait: Wait, bookings: Sequence[Booking], *, is_firm: bool, is_chance: bool = False
    ) -> None:
        verdict = self.verdicts[wait]
        verdict.left -= len(bookings)
        for caps in (self._policy.caps, self._bookable):
            caps.start(wait.contender, wait.need, len(bookings))
        for booking in bookings:
            has_cost = booking.is_borrowing or bool(verdict.victims)
            booking.is_firm = is_firm or wait.need.gang or has_cost
            if booking.is_firm or (booking.is_guest and not self._is_wanted(booking)):
                continue
            if is_chance or wait.is_guess or self._is_wanted(booking):
                self.unbound.add(booking)

    def _is_wanted(self, booking: Booking) -> bool:
        """Return whether a framework earlier in the fair-share order would take these resources."""
        model = self.model
        if not self._earlier or booking.is_backfill or self._policy.is_assured(booking.owner):
            return False
        site, mark = model.site(booking.agent_id), model.mark()
        # Remove the booking's own charge during the test. If both frameworks share a role limit,
        # that charge could make the other framework appear blocked.
        model.charge(booking.wait, site, scaled(booking.kept, -1))
        is_wanted = any(self._would_take(other, site) for other in self._earlier[:_MAX_EARLIER])
        model.undo(mark)
        return is_wanted

    def _is_allowed_unbound(self, booking: Booking) -> bool:
        """Return whether limits and guarantees still allow a placement at the end of the pass."""
        model = self.model
        site, mark = model.site(booking.agent_id), model.mark()
        model.charge(booking.wait, site, scaled(booking.kept, -1))
        is_refused = model.allowance(booking.wait, site, booking.kept).reason
        model.undo(mark)
        return booking.wait.is_guess or not is_refused

    def _would_take(self, other: Contender, site: Site) -> bool:
        model = self.model
        try:
            free = self._policy.view.free(site.agent.agent_id)
            free = withhold(free, site.future.kept) if site.future is not None else free
            code, _ = diagnose_skip(other, site.agent, free, model.rules, model.now_s)
            return bool(free) and not code
        except Exception as error:
            model.on_failure(other.framework_id, error)
            return False

    def _block(self, wait: Wait, verdict: Verdict) -> None:
        """Record why `wait` is blocked, and try to book a start for its next task or gang."""
        site = verdict.obstacle_at
        verdict.obstacle = "nothing-free"
        if site is not None:
            # A rule may allow one member of a gang, but not all of them. If nothing blocks the work
            # on this agent, the framework must have declined an offer there.
            model, size = self.model, scaled(wait.size, wait.together)
            obstacle = model.obstacle(wait, site)
            if not obstacle and wait.together > 1:
                obstacle = model.refusal(wait, site, size)
            # Declines never block a gang, whose later members must have lacked room instead.
            verdict.obstacle = obstacle or ("nothing-free" if wait.need.gang else "filtered")
        self._blocked[wait.kind] = verdict
        if self.preemptor.settings.is_thorough:
            verdict.could_borrow = self.lending.could_borrow(wait, self._placer.fits)
        count, _ = self._bookable.fitting(wait.contender, wait.need, wait.together)
        if count and verdict.obstacle != "filtered" and not wait.is_guess:
            self._booker.book(wait, verdict)
            self._bookable.start(wait.contender, wait.need, count if verdict.future else 0)
