"""Book the earliest start for a task or gang that does not fit, so that it cannot starve.

This is the reservation step of EASY backfilling (Lifka, JSSPP 1995), and it kills no task. The
start time is certain if tasks with time limits will free enough resources. Otherwise the start is
an estimate, which assumes that each task without a limit is halfway through its run. Services are
never expected to exit.

Once a task has a booking, later tasks may not book any agent that the task could use. Multi-GPU
tasks are the exception, because each needs one agent drained. With only one booking at a time,
small tasks would spread over all other agents faster than the multi-GPU tasks could start.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Final, NamedTuple

from master.allocator.quantities import Quantities, add, covers, least, scaled, subtract, times_in
from master.allocator.scheduler import topology, windows
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.units import CHEAP_S
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Tenant
from mesos_py.resources.vector import MILLI

# In a large cluster, a search for a start time samples _SAMPLE_SIZE agents. One scheduling pass
# runs at most _MAX_SEARCHES searches.
_SAMPLE_SIZE: Final = 64
_MAX_SEARCHES: Final = 8
# Multi-GPU ("wide") tasks may book at most _MAX_WIDE agents at once, and at most a fraction of
# their eligible agents. The fraction is lower if the start time is only estimated. Such a booking
# leaves GPUs idle for longer, because only tasks with time limits can backfill.
_MAX_WIDE: Final = 8
_WIDE_PART: Final = 1 / 4
_WIDE_PART_IF_ESTIMATED: Final = 1 / 8
# How often to recompute an estimated start time. The interval is the time waited so far, divided by
# this number.
_REVIEWS: Final = 8
# A booking normally does not count on the exit of old tasks without a time limit. Work within its
# fair share is an exception, until it has waited for `--fair-share-wait` plus this long.
_UNBOUNDED_S: Final = 24 * 3600.0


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
        # The number of multi-GPU bookings that block only their own agent. An ordinary booking
        # blocks later bookings on every agent that its task could use.
        self._wide = 0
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
        is_allowed = policy.options.hold_horizon_s and self._searches < _MAX_SEARCHES + self._wide
        if is_allowed and policy.reach.can_fit(wait.contender, wait.need, wait.together, mask):
            self._searches += 1
            self._book_on(mask, wait, verdict)
        elif self._wide and verdict.ahead is not None:
            # Earlier bookings keep this work from being booked now. Block new bookings on its
            # remaining agents, or a steady supply of multi-GPU tasks could starve it.
            self._by_agents.append((mask, verdict.ahead))

    def _claim(self, mask: Mask, booking: Booking) -> Mask:
        """Return the agents that later tasks may not book because of `booking`."""
        wait, policy = booking.wait, self._model.policy
        part = _WIDE_PART if booking.is_certain else _WIDE_PART_IF_ESTIMATED
        most = min(_MAX_WIDE, part * policy.agents_for(wait).bit_count())
        if wait.together > 1 or wait.size.get("gpus", 0) <= MILLI or self._wide + 2 > most:
            return mask
        self._wide += 1
        return policy.reach.mask_of([self._model.site(booking.agent_id).agent])

    def _book_on(self, mask: Mask, wait: Wait, verdict: Verdict) -> None:
        model, policy = self._model, self._model.policy
        # Do not keep resources idle while waiting for tasks older than `horizon_s`, which may never
        # end. The horizon grows with the waiting time, so it eventually covers any finite task.
        waited_s = model.now_s - wait.since_s
        horizon_s = max(policy.options.hold_horizon_s, waited_s / 2)
        counts_on_all = (
            verdict.is_entitled and waited_s < policy.options.fair_share_wait_s + _UNBOUNDED_S
        )
        size = max(_SAMPLE_SIZE, 2 * wait.together)
        areas = [mask]
        if wait.need.same and not wait.need.same_is_preferred:
            areas = topology.areas_to_free(model, wait, Counter(), mask)
        searches = []
        for area in areas:
            agent_ids = self._vacancies.sample(policy.reach, area, wait.agents, size)
            sites = model.sites_for(wait, agent_ids)
            releases = _releases(model, wait, sites, horizon_s, counts_on_all=counts_on_all)
            search = _Search(model, wait, sites, releases)
            searches.append((search, search.run()))
        search, bookings = min(searches, key=lambda each: each[0].found)
        if not bookings or (not bookings[0].is_certain and any(b.charged for b in bookings)):
            self.wake_s = min(self.wake_s, model.now_s + max(waited_s, CHEAP_S) / _REVIEWS)
        if not bookings:
            return
        verdict.future, verdict.turn = bookings[0], self._searches
        if not search.is_for_rule:
            self._by_agents.append((self._claim(mask, bookings[0]), bookings[0]))
        elif search.may_be_overtaken():
            self._by_role[wait.contender.role] = bookings[0]
        else:
            # Only a limit or guarantee blocks the task, and no smaller task can overtake it. A
            # booking would needlessly withhold resources from other roles.
            return
        verdict.keeps_booking = True
        model.book(bookings)


# The kinds of task end time, in order of preference: known from a time limit, estimated on an agent
# that the waiting work has already booked, and estimated elsewhere. Preferring booked agents keeps
# a booking from moving, and losing the resources it has collected, whenever the estimates change.
_CERTAIN, _GUESS_ON_OWN_AGENT, _GUESS = range(3)


class _Release(NamedTuple):
    """The expected exit of a task. `when` is a (reliability, time) pair, as in (_CERTAIN, 60.0)."""

    when: tuple[int, float]
    task: Tenant
    site: Site


class _Search:
    """A simulation that ends running tasks in their expected order until a task or gang fits.

    Attributes:
        is_for_rule: Whether the resources are free, and only a limit or guarantee denies them.
        found: The (reliability, start time) of the result. The search with the lowest value wins.
    """

    def __init__(
        self, model: Model, wait: Wait, sites: Sequence[Site], releases: Iterable[_Release]
    ) -> None:
        self._model = model
        self._wait = wait
        self._releases = sorted(releases, key=attrgetter("when"))
        # By agent, `_rooms` has the resources available at the current point of the simulation.
        # `_freed` has the part of those resources that comes from exited tasks.
        self._rooms = {site: dict(model.unbooked(wait, site, coming=True)) for site in sites}
        self._freed: dict[Site, dict[str, int]] = {site: {} for site in sites}
        self.found: tuple[float, float] = math.inf, math.inf
        for site in (each for each in sites if each.borrowed or each.agent.windows):
            # Lending tasks, advance reservations and maintenance get freed resources first, so
            # deduct what they are owed.
            owed = windows.unused(site.agent, model.in_the_way(wait, site), (), model.now_s)
            add(owed, {"cpus": site.borrowed})
            add(self._rooms[site], owed, -1)
            add(self._freed[site], {"cpus": site.borrowed}, -1)
        self._fitting_now = {site: self._fitting(site, room) for site, room in self._rooms.items()}
        self.is_for_rule = sum(self._fitting_now.values()) >= wait.together

    def may_be_overtaken(self) -> bool:
        """Return whether smaller tasks could take freed resources before the waiting work fits."""
        sizes = (each.task.resources.scalars for each in self._releases)
        return self._wait.together > 1 or not all(covers(size, self._wait.size) for size in sizes)

    def run(self) -> list[Booking]:
        """Return one booking per agent for the earliest start, or [] if the work may never fit."""
        model, releases, mark = self._model, self._releases, self._model.mark()
        fitting, start_s, next_try = dict(self._fitting_now), model.now_s, 0
        total, found = sum(fitting.values()), list[Booking]()
        for number, (when, task, site) in enumerate(releases):
            model.release(task, site)
            add(self._freed[site], task.reusable.scalars)
            add(self._rooms[site], task.reusable.scalars)
            count = self._fitting(site, self._rooms[site])
            total, fitting[site] = total + count - fitting[site], count
            is_guess, start_s = when[0] != _CERTAIN, max(start_s, when[1])
            is_last = number + 1 == len(releases)
            # Release tasks with the same end time together, so that the booking withholds no more
            # free resources than it needs.
            is_tied = not (is_guess or is_last) and releases[number + 1].when == when
            if total < self._wait.together or is_tied or (number < next_try and not is_last):
                continue
            counts = self._assign(fitting, is_guess=is_guess)
            if self._is_allowed(counts):
                found = [self._booking(*each, start_s, is_guess) for each in counts.items()]
                self.found = when[0], start_s
                found[0].waits_for = [r.task for r in releases[: number + 1] if r.site in counts]
                break
            # Checking limits and guarantees is slow, so check less often as more tasks are
            # released.
            next_try = number + 1 + number // 10
        model.undo(mark)
        return found

    def _fitting(self, site: Site, room: Quantities) -> int:
        count = times_in(room, self._wait.size)
        return int(max(0, min(count, self._model.seats(self._wait, site)))) if count else 0

    def _assign(self, fitting: Mapping[Site, int], *, is_guess: bool) -> dict[Site, int]:
        """Choose how many of the waiting tasks to book on each agent.

        If the start time is certain, prefer resources that running tasks will free, so that other
        work can use what is free now. If the start is an estimate, which may be wrong, prefer
        resources that are already free.
        """
        preferred = self._fitting_now
        if not (is_guess or self.is_for_rule):
            preferred = {site: self._fitting(site, freed) for site, freed in self._freed.items()}
        counts, left = dict[Site, int](), self._wait.together
        for limits in (preferred, fitting):
            for site, limit in limits.items():
                if (more := min(left, limit - counts.get(site, 0))) > 0:
                    counts[site] = counts.get(site, 0) + more
                    left -= more
        return counts

    def _is_allowed(self, counts: Mapping[Site, int]) -> bool:
        """Return whether limits and guarantees allow all tasks in `counts` to run at once."""
        model, wait, mark = self._model, self._wait, self._model.mark()
        try:
            for site, count in counts.items():
                if model.refusal(wait, site, scaled(wait.size, count)):
                    return False
                model.charge(wait, site, scaled(wait.size, count))
            return True
        finally:
            model.undo(mark)

    def _booking(self, site: Site, count: int, start_s: float, is_guess: bool) -> Booking:
        booked = scaled(self._wait.size, count)
        booking = Booking(self._wait, site.agent.agent_id, State.FUTURE, count, start_s=start_s)
        booking.is_certain, booking.is_firm = not is_guess, True
        if self.is_for_rule:
            booking.charged = booked
            return booking
        booking.kept = least(
            booked if is_guess else subtract(booked, self._freed[site]), site.spare
        )
        booking.charged = dict(booking.kept)
        booking.slack = {name: m - booked.get(name, 0) for name, m in self._rooms[site].items()}
        return booking


def _releases(
    model: Model, wait: Wait, sites: Sequence[Site], horizon_s: float, *, counts_on_all: bool
) -> Iterator[_Release]:
    """Yield the expected task exits that a booking may wait for.

    A task without a time limit is assumed to be halfway through its run. Such a task is left out if
    it is older than `horizon_s`, unless `counts_on_all` is set.
    """
    now_s = model.now_s
    for site in sites:
        agent_id, stopped = site.agent.agent_id, site.stopped
        for task in (*model.units.tasks_on(agent_id), *_placed(model, site)):
            if task.short or task.unit.service or (stopped and task in stopped):
                continue
            age_s = now_s - task.since_s
            if task.until_s < math.inf:
                yield _Release((_CERTAIN, task.until_s), task, site)
            elif age_s <= horizon_s or counts_on_all:
                is_own = age_s <= horizon_s and wait.keeps_booking and agent_id in wait.agents
                # The age is infinite if an agent on an older mesos-py release did not report the
                # task's start time.
                end_s = now_s + (age_s if age_s < math.inf else 0.0)
                yield _Release((_GUESS_ON_OWN_AGENT if is_own else _GUESS, end_s), task, site)
        for unit in model.units.killed_on(agent_id):
            if unit not in model.stopped:
                yield _Release((_CERTAIN, now_s), unit.first, site)


def _placed(model: Model, site: Site) -> Iterator[Tenant]:
    """Yield the batch tasks that this scheduling pass placed on an agent, as if just started."""
    for booking in site.placed:
        wait, agent_id = booking.wait, site.agent.agent_id
        if not wait.need.service:
            task = Tenant(*wait.contender.pair, "", wait.need.resources, model.now_s)
            yield replace(task, agent_id=agent_id, until_s=model.ends_s(wait))
