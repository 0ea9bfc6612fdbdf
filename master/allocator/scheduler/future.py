"""Book the earliest start for a task or gang that does not fit, so that it cannot starve.

This is the reservation step of EASY backfilling (Lifka, JSSPP 1995), and it kills no task. The
start time is certain if tasks with time limits will free enough resources. Otherwise the start is
an estimate, which assumes that each task without a limit is halfway through its run. A service
without a time limit is never expected to exit.

A booking keeps free resources idle only while its start is *near*. Suppose that a job needs all 8
GPUs of a server on which one GPU has been training for three days. The start is three days away, so
other work may use the seven idle GPUs, and the job only keeps its place in the queue. Keeping the
GPUs idle would gain the job nothing, and would stop the whole lab for days. "Near" grows with the
time that the job has waited, so it outlasts any finite task, and the job starts in the end. A
certain start always counts as near, because users plan with it.

Once a task has a booking, later tasks may not book any agent that the task could use. A *small*
task, which is no larger than any other, is the exception. The next exit makes room for a small
task, so it has nothing to collect. If a backlog of small tasks kept larger tasks from booking, the
larger tasks would wait for the whole backlog.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Final

from master.allocator.quantities import (
    Quantities,
    add,
    covers,
    least,
    subtract,
)
from master.allocator.scheduler import topology, windows
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.rights import own_work_ahead
from master.allocator.scheduler.starts import StartSearch, gpu_parts, releases_on
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import Wait
from mesos_py.resources import Resources

# In a large cluster, a search for a start time samples _SAMPLE_SIZE agents. One scheduling pass
# runs at most _MAX_SEARCHES searches.
_SAMPLE_SIZE: Final = 64
_MAX_SEARCHES: Final = 8
# How often to recompute an estimated start time. The interval is the time waited so far, divided by
# this number.
_REVIEWS: Final = 8
_MIN_REVIEW_S: Final = 60.0
# How long after a start should have become near, or distant, the booking is reviewed.
_REVIEW_MARGIN_S: Final = 5.0
# An estimated start is near if it is within _NEAR_S, or within _NEAR_PART of the time waited.
_NEAR_S: Final = 4 * 3600.0
_NEAR_PART: Final = 1 / 20
# A margin for comparing a task's start time with `Wait.lends_s`.
_LEND_DELAY_S: Final = 1.0


class Booker:
    """The part of a scheduling pass that books future start times for blocked tasks and gangs.

    Attributes:
        wake_s: When an estimated start should be recomputed.
    """

    def __init__(self, model: Model, vacancies: Vacancies) -> None:
        self.wake_s = math.inf
        self._model = model
        self._vacancies = vacancies
        self._searches = 0
        # The agents that booked work would take if they had room sooner than it expects.
        self._contested: Mask = 0
        # The agents that booked small tasks could use, and the users whose small tasks wait.
        self._small_agents: Mask = 0
        self._small_owners: set[tuple[str, str]] = set()
        # One pair for each booked task or gang. The mask has the agents that later work may not
        # book, and the `Booking` is reported to that work as the reason.
        self._by_agents: list[tuple[Mask, Booking]] = []
        # By role, a booking for work that is blocked only by a role limit or a guarantee.
        self._by_role: dict[str, Booking] = {}

    def book(self, wait: Wait, verdict: Verdict) -> None:
        """Book a future start for a blocked task or gang, avoiding agents held for earlier work."""
        policy, mask = self._model.policy, self._model.policy.agents_for(wait)
        verdict.ahead = self._by_role.get(wait.contender.role)
        if verdict.ahead is not None:
            return
        for agents, booking in self._by_agents:
            if agents & mask:
                verdict.ahead, mask = verdict.ahead or booking, mask & ~agents
        is_allowed = policy.options.later_bookings and self._searches < _MAX_SEARCHES
        is_collecting = wait.keeps_booking and not wait.is_small
        if mask | self._small_agents == self._small_agents and not is_collecting:
            # Behind a small task, only a larger task books, and only if it is next for its user.
            if self.is_smallest_waiting(wait):
                self._small_owners.add(wait.contender.owner)
            is_allowed = is_allowed and wait.contender.owner not in self._small_owners
        verdict.is_exposed = self._is_exposed(wait, verdict)
        if verdict.is_exposed:
            return
        if is_allowed and policy.reach.can_fit(wait.contender, wait.need, wait.together, mask):
            self._searches += 1
            self._book_on(mask, wait, verdict)

    def _is_exposed(self, wait: Wait, verdict: Verdict) -> bool:
        """Return whether the work would be preempted as soon as it had started.

        Such work does not book. It would idle resources, start and be preempted, over and over.
        """
        policy = self._model.policy
        if policy.has_guests and any(map(self._model.is_guest, own_work_ahead(self._model, wait))):
            return True
        if not self._model.is_guest(wait):
            has_wait = policy.options.fair_share_wait_s < math.inf
            is_divisible = has_wait and covers(self._held_by_user(wait), wait.size)
            return is_divisible and not (verdict.is_entitled or wait.is_promised)
        users = (pool.shares.path(*wait.contender.pair)[-2] for pool in policy.pools)
        return all(user.units_within_share(wait.size) < wait.together for user in users)

    def _held_by_user(self, wait: Wait) -> Quantities:
        held: dict[str, int] = {}
        for pool in self._model.policy.pools:
            add(held, pool.shares.path(*wait.contender.pair)[-2].held)
        return held

    def is_smallest_waiting(self, wait: Wait) -> bool:
        """Return whether no other waiting task is smaller than the task or gang of `wait`."""
        return _is_smallest(self._model, wait, self._waiting_sizes)

    @cached_property
    def _waiting_sizes(self) -> set[Resources]:
        return {wait.need.resources for wait in self._model.policy.waits}

    def _book_on(self, mask: Mask, wait: Wait, verdict: Verdict) -> None:
        model = self._model
        search = self._search(mask, wait)
        is_reviewed = search.is_guess and any(each.charged for each in search.bookings)
        if not search.bookings or is_reviewed:
            waited_s = max(model.now_s - wait.waiting_s, _MIN_REVIEW_S)
            self.wake_s = min(self.wake_s, model.now_s + waited_s / _REVIEWS)
        if not search.bookings:
            return
        first = verdict.future = search.bookings[0]
        is_small = _is_smallest(
            model, wait, (each.task.resources for each in search.releases if each.task.framework_id)
        )
        verdict.turn, verdict.is_small = self._searches, is_small and self.is_smallest_waiting(wait)
        if search.is_for_rule and is_small:
            # Only a limit or guarantee blocks the task, and no smaller task can overtake it. A
            # booking would needlessly withhold resources from other roles.
            return
        verdict.keeps_booking, verdict.is_near = True, self._is_near(wait, search)
        verdict.is_promised = first.is_certain and self._may_promise(wait, verdict, search.bookings)
        self._contested |= model.policy.agents_for(wait)
        self._lend(wait, verdict, search.bookings)
        if is_reviewed:
            change_s = abs(first.start_s - self._near_until_s(wait)) + _REVIEW_MARGIN_S
            self.wake_s = min(self.wake_s, model.now_s + change_s)
        if search.is_for_rule:
            self._by_role[wait.contender.role] = first
        elif verdict.is_small:
            self._small_agents |= mask
            self._small_owners.add(wait.contender.owner)
            agents = [model.site(first.agent_id).agent]
            self._by_agents.append((model.policy.reach.mask_of(agents), first))
        else:
            self._by_agents.append((mask, first))
            for booking in search.bookings:
                _keep_gpu_parts(booking, model.site(booking.agent_id))
        if not verdict.is_near:
            for booking in search.bookings:
                booking.kept, booking.charged, booking.slack = {}, {}, {}
        model.book(search.bookings)

    def _may_promise(self, wait: Wait, verdict: Verdict, bookings: Sequence[Booking]) -> bool:
        """Return whether no other waiting work or scheduled period can delay a certain start."""
        model, roster = self._model, self._model.policy.roster
        # Preemptible work keeps its booking only while it is within its fair share.
        if model.is_guest(wait) or any(self._windows_change(wait, each) for each in bookings):
            return False
        # Limits, guarantees and plans count the whole cluster, so any agent's work can use them up.
        site = model.site(bookings[0].agent_id)
        most = model.allowance(wait, site, wait.size).most if model.rules.has_rules else {}
        if model.rules.quota.guarantees or most.keys() & wait.size:
            return False
        if wait.is_promised:
            return True
        is_contested = any(model.policy.reach.has(self._contested, b.agent_id) for b in bookings)
        # A task that still waits for its victims has yet to begin its time limit.
        placed = (each for b in bookings for each in model.site(b.agent_id).placed)
        is_unsettled = any(each.state is State.FREEING for each in placed)
        if is_contested or is_unsettled or roster.awaits_places or model.misses_work:
            return False
        # A small task gives its place to a user who holds less, unless there can be no such user.
        return not verdict.is_small or not (roster.past or any(self._held_by_user(wait).values()))

    def _windows_change(self, wait: Wait, booking: Booking) -> bool:
        """Return whether reservations or maintenance differ between now and the booked start.

        The search allows only for what is in the way of a task that starts now.
        """
        model, start_s = self._model, booking.start_s
        site, ends_s = model.site(booking.agent_id), start_s + (wait.need.max_task_s or math.inf)
        met = windows.in_the_way(site.agent, wait.contender.role, ends_s, start_s)
        # Until a partial reservation ends, other work can take the rest of its agent.
        is_shared = any(each.resources and each.end_s <= start_s for each in site.agent.windows)
        return is_shared or not set(met) <= set(model.in_the_way(wait, site))

    def _lend(self, wait: Wait, verdict: Verdict, bookings: Sequence[Booking]) -> None:
        """Open the bookings to preemptible tasks, once those can be told from earlier tasks.

        Only the start time shows that a task has overtaken the booked work. So lending begins after
        the preemptible tasks that were ahead in the queue have launched.

        A small task takes nothing back, because it gives way to others anyway. Nor does preemptible
        work, which a user who holds less would preempt in return.
        """
        model, is_lent = self._model, True
        if not model.is_guest(wait) and (verdict.is_promised or not verdict.is_small):
            is_behind = any(
                model.is_guest(b.wait) and b.state is not State.FUTURE for b in model.bookings
            )
            verdict.lends_s = min(wait.lends_s, math.inf if is_behind else model.now_s)
            is_lent = model.now_s >= verdict.lends_s + _LEND_DELAY_S
            if not is_lent and model.policy.has_guests:
                self.wake_s = min(self.wake_s, verdict.lends_s + _LEND_DELAY_S)
        for booking in bookings:
            booking.is_lent = is_lent

    def _near_until_s(self, wait: Wait) -> float:
        """Return the latest estimated start for which resources are kept idle."""
        now_s = self._model.now_s
        return now_s + max(_NEAR_S, (now_s - wait.waiting_s) * _NEAR_PART)

    def _is_near(self, wait: Wait, search: StartSearch) -> bool:
        return not search.is_guess or search.start_s <= self._near_until_s(wait)

    def _search(self, mask: Mask, wait: Wait) -> StartSearch:
        """Search for the start to book. A certain start beats an estimate of the same time."""
        searches = self._searches_on(mask, wait)
        certain = [each for each in searches if each.bookings and not each.is_guess]
        if wait.is_promised and certain:
            return min(certain, key=attrgetter("start_s"))
        best = min(searches, key=attrgetter("start_s", "is_guess"))
        booked = {each.agent_id for each in best.bookings}
        if wait.is_near and not wait.is_small and best.is_guess and not booked <= set(wait.agents):
            # A near booking stays where it is. Agents that keep starting tasks always look younger
            # than the booked ones, so it would chase them, and give up what it has collected.
            reach = self._model.policy.reach
            own = reach.mask_of(each.agent for each in self._model.sites_for(wait, wait.agents))
            for each in self._searches_on(mask & own, wait):
                if each.bookings and self._is_near(wait, each):
                    return each
        return best

    def _searches_on(self, mask: Mask, wait: Wait) -> list[StartSearch]:
        """Search for a certain start and for an estimated one, in each area that may be used."""
        model, areas, searches = self._model, [mask], list[StartSearch]()
        if wait.need.same and not wait.need.same_is_preferred:
            areas = topology.areas_to_free(model, wait, Counter(), mask)
        size = max(_SAMPLE_SIZE, 2 * wait.together)
        for area in areas:
            agent_ids = self._vacancies.sample(model.policy.reach, area, wait.agents, size)
            sites = model.sites_for(wait, agent_ids)
            releases = sorted(
                releases_on(model, wait, sites), key=lambda r: (r.at_s, -r.task.since_s)
            )
            for is_guess in sorted({each.is_guess for each in releases} or {False}):
                searches.append(search := StartSearch(model, wait, sites, releases, is_guess))
                search.run()
        return searches


def _keep_gpu_parts(booking: Booking, site: Site) -> None:
    """Add what the free GPUs keep to a booking for work without GPUs.

    A GPU task then gets only its own GPUs' part. With more, it would use up the booked surplus.
    """
    parts = gpu_parts(booking, site, site.spare)
    add(booking.kept, least(parts, subtract(site.spare, booking.kept)))


def _is_smallest(model: Model, wait: Wait, others: Iterable[Resources]) -> bool:
    """Return whether none of `others` has less of a single task's main resource."""
    size, name = wait.size, wait.main_resource(model.policy.view.cluster_total())
    return wait.together == 1 and not any(0 < o.scalars.get(name, 0) < size[name] for o in others)
