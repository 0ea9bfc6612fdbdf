"""Find the earliest start of a task or gang, by ending running tasks in their expected order."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from master.allocator.holds import kept_from_cpu_work
from master.allocator.placement import beside_gpus
from master.allocator.quantities import (
    Quantities,
    add,
    covers,
    least,
    scaled,
    subtract,
    times_in,
)
from master.allocator.scheduler import gpu_models, windows
from master.allocator.scheduler.calendar import Booking, State
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.rights import yields_to_booking
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Tenant
from mesos_py.model.task_units import is_preemptible
from mesos_py.resources import Resources


class Release(NamedTuple):
    """The expected exit of a task. The time is a guess if the task has no time limit."""

    at_s: float
    is_guess: bool
    task: Tenant
    site: Site


class StartSearch:
    """A simulation that ends running tasks in their expected order until a task or gang fits.

    Attributes:
        is_for_rule: Whether the resources are free, and only a limit or guarantee denies them.
        is_guess: Whether the search also counts on the exits of tasks without a time limit.
        bookings: The result, with one booking per agent. It is empty if the work may never fit.
        start_s: When the bookings start, or infinity.
    """

    def __init__(
        self, model: Model, wait: Wait, sites: list[Site], releases: list[Release], is_guess: bool
    ) -> None:
        self._model, self._wait = model, wait
        self.releases, self.is_guess = releases, is_guess
        self.bookings: list[Booking] = []
        self.start_s = math.inf
        at_once = (each.task for each in releases if each.at_s <= model.now_s and not each.is_guess)
        self._returning = {(task.framework_id, task.task_id) for task in at_once}
        # By agent, `_rooms` has the resources available at the current point of the simulation.
        # `_freed` has the part of those resources that comes from exited tasks.
        self._rooms = {site: dict(model.unbooked(wait, site)) for site in sites}
        self._freed: dict[Site, dict[str, int]] = {site: {} for site in sites}
        for site in (each for each in sites if each.borrowed or each.agent.windows):
            # Lending tasks, advance reservations and maintenance get freed resources first, so
            # deduct what they are owed.
            owed = windows.unused(site.agent, model.in_the_way(wait, site), (), model.now_s)
            add(owed, {"cpus": site.borrowed})
            add(self._rooms[site], owed, -1)
            add(self._freed[site], {"cpus": site.borrowed}, -1)
        self._fitting_now = {site: self._fitting(site, room) for site, room in self._rooms.items()}
        self.is_for_rule = sum(self._fitting_now.values()) >= wait.together

    def run(self) -> None:
        """Find the bookings for the earliest start."""
        model, mark = self._model, self._model.mark()
        releases = [each for each in self.releases if self.is_guess or not each.is_guess]
        fitting, next_try = dict(self._fitting_now), 0
        total = sum(fitting.values())
        for number, (at_s, _, task, site) in enumerate(releases, start=1):
            if task.framework_id:
                model.expire(task, site)
            freed = gpu_models.freed_by(task, site.gpus, self._wait.need.gpu_model)
            add(self._freed[site], freed)
            add(self._rooms[site], freed)
            count = self._fitting(site, self._rooms[site])
            total, fitting[site] = total + count - fitting[site], count
            is_last = number == len(releases)
            # Release tasks with the same end time together, so that the booking withholds no more
            # free resources than it needs.
            is_tied = not (self.is_guess or is_last) and releases[number].at_s == at_s
            if total < self._wait.together or is_tied or (number <= next_try and not is_last):
                continue
            if self._is_allowed(counts := self._assign(fitting)):
                self.start_s = max(at_s, model.now_s)
                self.bookings = [self._booking(*each, self.start_s) for each in counts.items()]
                self.bookings[0].waits_for = self._awaited(releases[:number])
                break
            # Checking limits and guarantees is slow, so check less often as more tasks are
            # released.
            next_try = number + number // 10
        model.undo(mark)

    def _awaited(self, releases: list[Release]) -> list[Tenant]:
        """Return the tasks that must end first. The others would fit beside the booked work."""
        slacks, found = {each.agent_id: dict(each.slack) for each in self.bookings}, []
        for each in releases:
            slack, held = slacks.get(each.site.agent.agent_id), each.task.reusable.scalars
            if slack is not None and each is not releases[-1] and covers(slack, held):
                add(slack, held, -1)
            elif each.task.task_id and (slack is not None or self.is_for_rule):
                found.append(each.task)
        return found

    def _fitting(self, site: Site, room: Quantities) -> int:
        count = times_in(beside_gpus(self._wait.contender, site.agent, room), self._wait.size)
        return int(max(0, min(count, self._model.seats(self._wait, site)))) if count else 0

    def _assign(self, fitting: Mapping[Site, int]) -> dict[Site, int]:
        """Choose how many of the waiting tasks to book on each agent.

        If the start time is certain, prefer resources that running tasks will free, so that other
        work can use what is free now. If the start is an estimate, which may be wrong, prefer
        resources that are already free.
        """
        preferred = self._fitting_now
        if not (self.is_guess or self.is_for_rule):
            preferred = {site: self._fitting(site, freed) for site, freed in self._freed.items()}
        counts, left = dict[Site, int](), self._wait.together
        for limits in (preferred, fitting):
            for site, limit in limits.items():
                if (more := min(left, min(limit, fitting[site]) - counts.get(site, 0))) > 0:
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

    def _booking(self, site: Site, count: int, start_s: float) -> Booking:
        booked = scaled(self._wait.size, count)
        booking = Booking(self._wait, site.agent.agent_id, State.FUTURE, count, start_s=start_s)
        booking.is_certain, booking.is_firm = not self.is_guess, True
        booking.returning = self._returning
        if self.is_for_rule:
            booking.charged = booked
            return booking
        # Work without GPUs cannot count on the CPUs and memory that the freed GPUs will keep.
        add(wanted := dict(booked), gpu_parts(booking, site, self._freed[site]))
        missing = booked if self.is_guess else subtract(wanted, self._freed[site])
        spare = beside_gpus(self._wait.contender, site.agent, site.spare)
        booking.kept = least(missing, self._model.of_model(self._wait, site, spare))
        booking.charged = dict(booking.kept)
        booking.slack = {name: m - wanted.get(name, 0) for name, m in self._rooms[site].items()}
        return booking


def releases_on(model: Model, wait: Wait, sites: Sequence[Site]) -> Iterator[Release]:
    """Yield the expected task exits that a booking may wait for.

    A task without a time limit is assumed to be halfway through its run.
    """
    now_s = model.now_s
    for site in sites:
        agent_id, stopped = site.agent.agent_id, site.stopped
        if coming := {name: milli for name, milli in site.coming.items() if milli > 0}:
            # Tasks that were stopped for earlier work free more than that work needs. They belong
            # to no framework any more.
            yield Release(now_s, False, Tenant("", "", "", Resources(coming), now_s), site)
        for task in (*model.units.tasks_on(agent_id), *_placed(model, site)):
            if task.short or (stopped and task in stopped):
                continue
            may_yield = task.since_s > wait.lends_s and is_preemptible(task.cost)
            if may_yield and yields_to_booking(model, wait, model.units.unit_of(task)):
                yield Release(now_s, False, task, site)
            elif task.until_s < math.inf:
                yield Release(task.until_s, False, task, site)
            elif not task.unit.service:
                # The task's start time may be unknown.
                age_s = now_s - task.since_s if task.since_s > -math.inf else 0.0
                yield Release(now_s + age_s, True, task, site)
        for unit in model.units.killed_on(agent_id):
            if unit not in model.stopped:
                yield Release(now_s, False, unit.first, site)


def _placed(model: Model, site: Site) -> Iterator[Tenant]:
    """Yield the finite tasks that this scheduling pass placed on an agent, as if just started."""
    for booking in site.placed:
        wait, agent_id = booking.wait, site.agent.agent_id
        if wait.need.max_task_s or not wait.need.service:
            task = Tenant(*wait.contender.pair, "", wait.need.resources, model.now_s)
            cost = 0.0 if model.is_guest(wait) else None
            yield replace(task, cost=cost, agent_id=agent_id, until_s=model.ends_s(wait))


def gpu_parts(booking: Booking, site: Site, free: Quantities) -> Quantities:
    """Return the CPUs and memory that the GPUs in `free` keep from the booked work."""
    kept = kept_from_cpu_work(booking.owner, site.agent, free.get("gpus", 0))
    return {name: milli for name, milli in kept.items() if name != "gpus"}
