"""Place waiting tasks on resources that are free or on offer.

Batch work is packed, so that whole agents stay free for large tasks. Services are spread.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Final

from master.allocator.placement import busy_since_s
from master.allocator.quantities import covers, times_in
from master.allocator.scheduler import topology, windows
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import Wait
from mesos_py.model.packing import joins_long_tasks
from mesos_py.resources import Resources

# Best fit compares candidate agents in batches of this size, instead of sorting all agents.
_BATCH_SIZE: Final = 128


class Placer:
    """Best-fit placement of tasks on free resources, for one scheduling pass."""

    def __init__(self, model: Model, vacancies: Vacancies) -> None:
        self._model = model
        self._vacancies = vacancies
        # The agents on which a future booking is collecting resources.
        holders = (each for each in model.policy.waits if each.keeps_place)
        self.booked = {agent_id for wait in holders for agent_id in wait.agents}
        # Where the search resumes for each `Wait`: the current agent, and the agents not yet tried.
        self._cursors: dict[Wait, tuple[Site | None, Iterator[Site]]] = {}
        # Two caches that speed up the search. `_full` maps a task size to the agents known to have
        # no room for that size. `_vacant` maps a size and a set of agents to the remaining
        # candidates.
        self._full: dict[Resources, set[str]] = {}
        self._vacant: dict[tuple[Resources, Mask], list[str]] = {}
        self._windows_ahead: dict[str, set[str]] = {}

    def fits(self, wait: Wait, count: int = 1, avoid: Collection[str] = ()) -> bool:
        """Return whether `count` tasks of `wait`, or its whole gang, could be placed now."""
        count = max(count, wait.together)
        if wait.together > 1 and not self.may_fit(wait):
            return False
        if wait.need.same and not wait.need.same_is_preferred:
            seats = self.seats_by_value(wait, (), avoid)
            return bool(topology.areas_with_room(self._model, wait, seats))
        mark = self._model.mark()
        placed = self.place(wait, Verdict(0), count, (), avoid)
        self._model.undo(mark)
        self._cursors.pop(wait, None)
        return placed == count

    def may_fit(self, wait: Wait) -> bool:
        """Return whether a gang may fit, using a count that is cheaper than a trial placement."""
        model, left = self._model, wait.together
        for agent_id in self._agent_ids(wait, (), set()):
            if model.has_agent(agent_id):
                left -= times_in(model.room(wait, model.site(agent_id)), wait.size)
            if left <= 0:
                return True
        return False

    def seats_by_value(
        self, wait: Wait, pools: Sequence[Pool], avoid: Collection[str] = ()
    ) -> Counter[str | None]:
        """Count the gang's tasks that fit now, per value of its `same` attribute (e.g. rack)."""
        model, seats = self._model, Counter[str | None]()
        for agent_id in filter(model.has_agent, self._agent_ids(wait, pools, set(avoid))):
            site = model.site(agent_id)
            fitting = min(times_in(model.room(wait, site), wait.size), model.seats(wait, site))
            seats[site.agent.host.value_of(wait.need.same)] += int(max(0, fitting))
        return seats

    def place(
        self,
        wait: Wait,
        verdict: Verdict,
        count: int,
        pools: Sequence[Pool] = (),
        avoid: Collection[str] = (),
    ) -> int:
        """Place up to `count` tasks and return their number. Record obstacles in `verdict`.

        The search skips the agents in `avoid`. If `pools` is empty, all agent pools are searched.
        """
        model, placed = self._model, 0
        # A gang's placements may be undone, so its search always starts from the first agent.
        is_resumable = not (pools or avoid or wait.need.gang)
        cursor = self._cursors.get(wait) if is_resumable else None
        site, sites = cursor or (None, self._sites(wait, pools, set(avoid)))
        while placed < count and (site := site or next(sites, None)) is not None:
            obstacle = model.obstacle(wait, site)
            if not obstacle and not model.is_declined(wait, site):
                model.place(wait, site)
                placed += 1
                site = None if wait.need.service else site
                continue
            is_plain = site.future is None and not site.reserved
            # Mark the agent as full only if this call has placed nothing, because placements may be
            # undone.
            if is_plain and not placed and not covers(site.spare, wait.size):
                self._full[wait.need.resources].add(site.agent.agent_id)
            is_booked = site.future is not None and covers(site.unallocated.scalars, wait.size)
            is_telling = obstacle != "nothing-free" or is_booked
            if not obstacle:
                fitting = times_in(model.room(wait, site), wait.size)
                verdict.declined[site] = int(min(fitting, model.seats(wait, site)))
            if not obstacle or (is_telling and verdict.obstacle_at is None):
                verdict.obstacle_at = site
            site = None
        if is_resumable:
            self._cursors[wait] = site, sites
        return placed

    def _sites(self, wait: Wait, pools: Sequence[Pool], seen: set[str]) -> Iterator[Site]:
        """Yield the agents to try. For a service, revisit each agent that accepted an instance."""
        model, again = self._model, deque[Site]()
        agent_ids = self._agent_ids(wait, pools, seen, is_sorted=True)
        sites = (s for each in agent_ids for s in model.sites_for(wait, [each]))
        while (site := next(sites, None) or (again.popleft() if again else None)) is not None:
            before = len(site.placed)
            yield site
            if wait.need.service and any(each.wait is wait for each in site.placed[before:]):
                again.append(site)

    def _agent_ids(
        self, wait: Wait, pools: Sequence[Pool], seen: set[str], *, is_sorted: bool = False
    ) -> Iterator[str]:
        """Yield the agents that may fit a task of `wait`, with previously booked agents first."""
        policy, size = self._model.policy, wait.need.resources
        full = self._full.setdefault(size, set())
        usable, with_gpus = policy.agents_for(wait), policy.reach.with_gpus
        masks = (usable & ~with_gpus, usable & with_gpus) if with_gpus else (usable,)
        # Keep a promise of free resources stable. After a future booking, choose the best fit.
        promised = (
            wait.agents if wait.ready_s < math.inf or wait.paid or not wait.keeps_booking else ()
        )
        chosen = pools or policy.pools_for(wait.contender)
        for agents in filter(None, (mask & pool.agents for mask in masks for pool in chosen)):
            known = (each for each in promised if policy.reach.has(agents, each))
            others: Iterable[str] | None = self._vacant.get((size, agents))
            if others is None:
                others = self._find_vacant(size, agents)
            if is_sorted:
                others = self._best_first(wait, (each for each in others if each not in full))
            for agent_id in chain(known, others):
                if agent_id not in seen and agent_id not in full:
                    seen.add(agent_id)
                    yield agent_id

    def _best_first(self, wait: Wait, agent_ids: Iterator[str]) -> Iterator[str]:
        model, role = self._model, wait.contender.role
        # Try agents with bookings, upcoming maintenance or advance reservations last, because a
        # task without a time limit may still be running when they start.
        risky = set() if wait.need.max_task_s else self._agents_with_windows_ahead(role)
        if not (wait.need.max_task_s or wait.keeps_booking):
            risky = risky | self.booked
        with_windows = model.policy.reach.with_windows if wait.need.gang else ()
        reserved = {a.agent_id for a in with_windows if model.rules.has_reservation(role, a)}

        def fit(agent_id: str) -> tuple[float, ...]:
            free = model.spare(agent_id) or self._vacancies.unallocated(model.policy.view, agent_id)
            gpus, cpus = free.get("gpus", 0), free.get("cpus", 0)
            is_long = (
                joins_long_tasks(wait.need.resources, wait.need.max_task_s) and not wait.need.gang
            )
            since_s = busy_since_s(model.units.tasks_on(agent_id)) if is_long else 0
            if agent_id in reserved:
                # Members in a reservation may take what is free for other roles' guarantees. Place
                # those members first, so that the others are checked against what is left.
                return -1, since_s, gpus, cpus
            if not wait.need.service:
                return agent_id in risky, since_s, gpus, cpus
            instances = model.units.members_on(agent_id, wait) if wait.covered else 0
            return agent_id in risky, instances, since_s, gpus, -cpus

        while batch := list(islice(agent_ids, _BATCH_SIZE)):
            yield from sorted(batch, key=fit)

    def _agents_with_windows_ahead(self, role: str) -> set[str]:
        if role not in self._windows_ahead:
            agents, now_s = self._model.policy.reach.with_windows, self._model.now_s
            ahead = {a.agent_id for a in agents if windows.lie_ahead(a, role, now_s)}
            self._windows_ahead[role] = ahead
        return self._windows_ahead[role]

    def _find_vacant(self, size: Resources, agents: Mask) -> Iterator[str]:
        """Yield the agents on which `size` fit when the scheduling pass began.

        The list is cached if the caller consumes all of it.
        """
        policy, found = self._model.policy, []
        for agent_id in self._vacancies.with_room(policy.view, policy.reach, size, agents):
            found.append(agent_id)
            yield agent_id
        self._vacant[size, agents] = [each for each in found if each not in self._full[size]]
