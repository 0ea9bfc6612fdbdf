"""Pause batch work, so that short work can borrow its CPUs instead of waiting or killing it.

Each pass starts as if all paused units ran again. It then keeps as many of them paused as the tasks
on their CPUs require, and pauses more for the short needs that it serves. A paused unit thus has
the first claim on any CPU of its agent, and resumes in the first pass that does not need it paused.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, TypeAlias

from master.allocator.needs import Rank
from master.allocator.quantities import covers
from master.allocator.scheduler import topology, windows
from master.allocator.scheduler.entitlement import is_entitled
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.rights import may_pause
from master.allocator.scheduler.units import Unit, cpus_of, rank_of
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Pause
from mesos_py.model.task_units import MAX_PAUSING_LIMIT_S

# No more work is started on the CPUs of a unit that has been paused for more than this part of its
# life, and for longer than the allowance.
MAX_PAUSED_PART: Final = 0.2
ALLOWANCE_S: Final = 60.0
# A pause lasts at least this much longer than the time limit of the work, which has to start and to
# exit. Its lease has twice the margin, so that it is not renewed in every pass.
_MARGIN_S: Final = 90.0
# In a large cluster, a search reads this many agents, and a pass this many different samples.
_SAMPLE_SIZE: Final = 500
_MAX_SAMPLES: Final = 8

# Lower is better: units that are not paused yet, idle GPUs, idle CPUs, and the paused part of life.
_Price: TypeAlias = tuple[int, int, int, float]


def is_short(wait: Wait) -> bool:
    """Return whether the time limit of a need is short enough to pause other work."""
    return (wait.need.max_task_s or math.inf) <= MAX_PAUSING_LIMIT_S


class Pauser:
    """The pauses of one pass.

    Attributes:
        wake_s: When to check again whether a unit has become pausable, which no event reports.
    """

    def __init__(self, model: Model, vacancies: Vacancies, *, is_enabled: bool) -> None:
        self.wake_s = math.inf
        self._model = model
        self._vacancies = vacancies
        self._is_enabled = is_enabled and not model.policy.is_paused
        # The units that were paused, wholly or in part, when the pass began.
        self._before: list[Unit] = []
        self._samples: dict[Mask, list[str]] = {}
        # By role and user, the lowest rank of a pausable task in the samples.
        self._lowest: dict[tuple[str, str], Rank] = {}

    def begin(self) -> None:
        """Keep those units paused whose CPUs are in use."""
        model, lent = self._model, self._model.rules.holds.lent
        sites = [model.site(each) for each in lent if model.has_agent(each)]
        units = dict.fromkeys(u for site in sites for u in model.units.on(site.agent.agent_id))
        self._before = [unit for unit in units if unit.has_paused_tasks]
        # Gangs, and the units whose leases end first, are the first to resume.
        order = sorted(
            (unit for unit in self._before if unit.is_paused),
            key=lambda unit: (len(unit.tasks), -unit.first.resumes_s, self._paused_part(unit)),
        )
        for site in sites:
            model.recall(site, lent[site.agent.agent_id])
        debts = {site.agent.agent_id: -site.spare["cpus"] for site in sites}
        oldest_first = (unit for unit in reversed(order) if not self._may_prolong(unit))
        spent = [unit for unit in oldest_first if self._pays_old_debt(unit, debts)]
        for unit in (*_enough([each for each in order if each not in spent], debts), *spent):
            if any(model.site(task.agent_id).spare.get("cpus", 0) < 0 for task in unit.tasks):
                model.pause(unit, lends=self._may_prolong(unit))
        for unit in (each for each in order if each not in model.paused):
            self._keep_for_headroom(unit)
        for site in sites:
            # An agent is overdrawn if it has resumed a task whose CPUs are still in use.
            site.spare["cpus"] = max(0, site.spare["cpus"])

    def _pays_old_debt(self, unit: Unit, debts: dict[str, int]) -> bool:
        """Charge a unit that is past its bound with the work that started before it got there.

        Later work has other units to borrow from. Returns whether the unit must stay paused.
        """
        since_s, is_needed = unit.first.paused_since_s or 0.0, False
        for task in unit.tasks:
            others = (t for t in self._model.units.tasks_on(task.agent_id) if t.since_s >= since_s)
            later = cpus_of(each for each in others if not _is_within_bound(unit, each.since_s))
            if (owed := min(cpus_of([task]), debts.get(task.agent_id, 0) - later)) > 0:
                debts[task.agent_id] -= owed
                is_needed = True
        return is_needed

    def _keep_for_headroom(self, unit: Unit) -> None:
        """Keep a unit paused if short work would otherwise have used up a guarantee's free CPUs."""
        model, first = self._model, unit.first
        lacking = model.rules.quota.deficit().get("cpus", 0)
        for site in (model.site(task.agent_id) for task in unit.tasks) if lacking else ():
            borrowers = (
                task
                for task in model.units.tasks_on(site.agent.agent_id)
                if (first.paused_since_s or 0.0) <= task.since_s and task.until_s <= first.resumes_s
            )
            if (owed := min(lacking, cpus_of(borrowers) - site.borrowed)) > 0:
                model.pause(unit, lends=self._may_prolong(unit))
                model.borrow(site, min(owed, site.loan))
                return

    def lend(self, wait: Wait, count: int, pools: Sequence[Pool]) -> int:
        """Place up to `count` tasks of a short need on the CPUs of paused units."""
        model = self._model
        if not (self._is_enabled and is_short(wait) and "cpus" in wait.size):
            return 0
        is_within = is_entitled(model.policy, wait, count if wait.need.gang else 1)
        agent_ids = self._sample(wait, pools)
        if not (is_within or self._lowest.get(wait.contender.owner, wait.rank) < wait.rank):
            return 0
        sites = [s for s in model.sites_for(wait, agent_ids) if self._lacks_only_cpus(wait, s)]
        # The price, the agent's position, the tasks placed when the entry was made, and the units.
        queue: list[tuple[_Price, int, int, list[Unit]]]
        queue, placed = [((0, 0, 0, 0.0), number, -1, []) for number in range(len(sites))], 0
        while queue and placed < count:
            price, number, seen, units = heapq.heappop(queue)
            site = sites[number]
            if seen == placed:
                self._borrow(wait, site, units)
                model.place(wait, site, is_borrowing=True)
                placed += 1
                is_within = is_within and (wait.need.gang or is_entitled(model.policy, wait, 1))
                heapq.heappush(queue, ((0, 0, 0, 0.0), number, -1, []))
            elif (found := self._cheapest_on(wait, site, is_within=is_within)) is not None:
                price, units = found
                heapq.heappush(queue, (price, number, placed, units))
        return placed

    def limit_to_borrow_s(self, wait: Wait) -> float:
        """Return a time limit, shorter than its own, with which a need would start now, or 0."""
        model, own_s = self._model, wait.need.max_task_s or math.inf
        starts = (w.start_s for agent in model.policy.reach.with_windows for w in agent.windows)
        gaps = (start_s - model.now_s for start_s in starts)
        limits = {each for each in gaps if 2 <= each < min(own_s, MAX_PAUSING_LIMIT_S)}
        limits |= set() if is_short(wait) else {MAX_PAUSING_LIMIT_S}
        for limit_s in (max(limits), min(limits)) if limits and not wait.need.service else ():
            # The sum of the limit and the time must not round to later than the window's start.
            if self._could_borrow(
                replace(wait, need=replace(wait.need, max_task_s=limit_s - 1e-3))
            ):
                return limit_s
        return 0.0

    def _could_borrow(self, wait: Wait) -> bool:
        model, mark = self._model, self._model.mark()
        areas = [model.policy.reach.everywhere]
        if wait.need.same and not wait.need.same_is_preferred:
            areas = topology.areas_to_free(model, wait, Counter(), areas[0])
        for area in areas:
            placed = self.lend(wait, wait.together, topology.within(model, wait, (), area))
            model.undo(mark)
            if placed == wait.together:
                return True
        return False

    def changes(self) -> Iterator[Pause]:
        """Yield the tasks to resume, and those whose pause is to begin or to last longer."""
        model, borrowers = self._model, dict[str, Wait]()
        for unit in (each for each in self._before if each not in model.paused):
            for task in (each for each in unit.tasks if each.paused_since_s is not None):
                yield Pause(task.framework_id, task.agent_id, task.task_id, None)
        for booking in (each for each in model.bookings if each.is_borrowing):
            known = borrowers.setdefault(booking.agent_id, booking.wait)
            borrowers[booking.agent_id] = max(known, booking.wait, key=model.ends_s)
        for unit in filter(self._may_prolong, model.paused):
            waits = (borrowers[t.agent_id] for t in unit.tasks if t.agent_id in borrowers)
            if (wait := max(waits, key=model.ends_s, default=None)) is None:
                continue
            if not unit.is_paused or unit.first.resumes_s < model.ends_s(wait) + _MARGIN_S:
                owner, until_s = wait.contender, self._lease_end_s(wait)
                reason = f"for short work of framework {owner.name!r} ({owner.framework_id})"
                for task in unit.tasks:
                    yield Pause(task.framework_id, task.agent_id, task.task_id, until_s, reason)

    # --- Agents ----------------------------------------------------------------------------------

    def _sample(self, wait: Wait, pools: Sequence[Pool]) -> list[str]:
        """Return agents that a need can use and that have pausable tasks."""
        model, reach = self._model, self._model.policy.reach
        mask = model.policy.agents_for(wait) & (sum(each.agents for each in pools) or -1)
        if mask in self._samples:
            return self._samples[mask]
        if len(self._samples) >= _MAX_SAMPLES and mask.bit_count() > _SAMPLE_SIZE:
            return []
        sample = self._vacancies.sample(reach, mask, model.rules.holds.lent, _SAMPLE_SIZE)
        tasks = [t for each in sample for t in model.units.tasks_on(each) if t.unit.pausable]
        for framework_id, role, rank in {(t.framework_id, t.role, rank_of(t)) for t in tasks}:
            if (one := model.policy.roster.contender(framework_id, role)) is not None:
                self._lowest[one.owner] = min(rank, self._lowest.get(one.owner, rank))
        self._samples[mask] = list(dict.fromkeys(task.agent_id for task in tasks))
        return self._samples[mask]

    def _lacks_only_cpus(self, wait: Wait, site: Site) -> bool:
        """Return whether all but the CPUs of a task are free, and borrowing would harm no booking.

        A paused unit takes any CPU that is free on its agent, even one meant for other work.
        """
        model, future = self._model, site.future
        is_late = future is not None and model.ends_s(wait) > future.start_s
        if future is not None and is_late and (future.is_certain or future.kept.get("cpus")):
            return False
        is_owed = (b.wait is not wait and (b.wait.paid or b.wait.need.gang) for b in site.placed)
        if site.stopped or site.overdrawn or any(is_owed) or model.in_the_way(wait, site):
            return False
        others = {name: milli for name, milli in wait.size.items() if name != "cpus"}
        return covers(model.room(wait, site), others) and not model.is_declined(wait, site)

    def _cheapest_on(
        self, wait: Wait, site: Site, *, is_within: bool
    ) -> tuple[_Price, list[Unit]] | None:
        """Return the units to pause on an agent so that one more task fits, or None."""
        model, agent_id, mark = self._model, site.agent.agent_id, self._model.mark()
        lacking = unpaused = self._lacking(wait, site)[1]
        if lacking <= 0 and not is_within:
            return None
        units = [each for each in model.units.on(agent_id) if self._is_pausable(each, wait)]
        units.sort(key=lambda unit: self._price([unit], cpus_of(unit.on(agent_id)) - lacking))
        picked: list[Unit] = []
        for unit in units:
            if lacking > 0 and may_pause(model, wait, unit, site.pool, is_within=is_within):
                # Each unit brings its owner closer to its share.
                model.pause(unit, lends=True)
                picked.append(unit)
                lacking -= cpus_of(unit.on(agent_id))
        model.undo(mark)
        if lacking > 0:
            return None
        picked = _enough(picked, {agent_id: unpaused})
        self._borrow(wait, site, picked)
        obstacle, idle = model.obstacle(wait, site), site.loan
        model.undo(mark)
        return None if obstacle else (self._price(picked, idle), picked)

    def _lacking(self, wait: Wait, site: Site) -> tuple[int, int]:
        """Return how many CPUs a task must borrow on an agent, and how many must yet be paused.

        CPUs that are free but kept for a guarantee are lacking too.
        """
        model, cpus = self._model, wait.size["cpus"]
        missing = max(0, cpus - model.room(wait, site).get("cpus", 0))
        cap = model.rules.caps(wait.contender.role, site.agent).get("cpus")
        denied = cpus - cap.maximum if cap is not None and cap.code == "quota" else 0
        return max(missing, denied), max(missing - site.loan, denied)

    def _borrow(self, wait: Wait, site: Site, units: Sequence[Unit]) -> None:
        cpus, _ = self._lacking(wait, site)
        for unit in units:
            self._model.pause(unit, lends=True)
        self._model.borrow(site, min(site.loan, cpus))

    # --- Units -----------------------------------------------------------------------------------

    def _is_pausable(self, unit: Unit, wait: Wait) -> bool:
        model = self._model
        if unit in model.paused or unit in model.stopped or unit.is_leaving or unit.noticed_for:
            return False
        if unit.has_paused_tasks != unit.is_paused or not self._may_prolong(unit):
            self.wake_s = min(self.wake_s, self._retry_s(unit))
            return False
        # The end of a paused task already allows for the rest of its lease.
        since_s = unit.first.resumes_s if unit.is_paused else model.now_s
        delay_s = max(0.0, self._lease_end_s(wait) - since_s)
        for task in unit.tasks:
            site = model.site(task.agent_id)
            if windows.open_to(site.agent, task.role, model.now_s, MAX_PAUSING_LIMIT_S):
                return False
            starts = [each.start_s for each in site.agent.windows]
            if site.future is not None and site.future.is_certain:
                starts.append(site.future.start_s)
            if any(task.until_s <= start_s < task.until_s + delay_s for start_s in starts):
                return False
        return True

    def _may_prolong(self, unit: Unit) -> bool:
        """Return whether more work may start on a unit's CPUs."""
        now_s = self._model.now_s
        if not all(task.can_pause and not task.unit.service for task in unit.tasks):
            return False
        return _is_within_bound(unit, now_s)

    def _retry_s(self, unit: Unit) -> float:
        """Return when a running unit that cannot be paused now may have become pausable."""
        now_s, labels = self._model.now_s, unit.first.unit
        if unit.has_paused_tasks or labels.service or not labels.pausable:
            return math.inf
        if not _is_within_bound(unit, now_s):
            return unit.since_s + unit.paused_s(now_s) / MAX_PAUSED_PART + 1.0
        # It is probably still starting. The steps grow in case its agent cannot pause it at all.
        return now_s + max(1.0, (now_s - unit.since_s) / 4)

    def _paused_part(self, unit: Unit) -> float:
        """Return the part of a unit's life that it would have been paused for after a minute."""
        now_s = self._model.now_s
        return (unit.paused_s(now_s) + ALLOWANCE_S) / (now_s - unit.since_s + ALLOWANCE_S)

    def _price(self, units: Sequence[Unit], surplus: int) -> _Price:
        """Price some units that lend `surplus` more CPUs than are needed on the agent."""
        gpus = sum(task.resources.scalars.get("gpus", 0) for u in units for task in u.tasks)
        remote = sum(cpus_of(u.tasks) - cpus_of(u.on(u.first.agent_id)) for u in units)
        new = any(not unit.is_paused for unit in units)
        return new, gpus, max(0, surplus) + remote, max(map(self._paused_part, units), default=0.0)

    def _lease_end_s(self, wait: Wait) -> float:
        return self._model.ends_s(wait) + 2 * _MARGIN_S


def _is_within_bound(unit: Unit, time_s: float) -> bool:
    """Return whether a unit could lend its CPUs now, or at an earlier time of its current pause."""
    return unit.paused_s(time_s) <= max(ALLOWANCE_S, MAX_PAUSED_PART * (time_s - unit.since_s))


def _enough(units: Sequence[Unit], debts: dict[str, int]) -> list[Unit]:
    """Return the first units whose CPUs cover what each agent lacks, without unnecessary ones."""

    def pay(unit: Unit, sign: int) -> None:
        for task in unit.tasks:
            debts[task.agent_id] = debts.get(task.agent_id, 0) - sign * cpus_of([task])

    def is_needed(unit: Unit) -> bool:
        return any(debts.get(task.agent_id, 0) > 0 for task in unit.tasks)

    picked: dict[Unit, None] = {}
    for unit in filter(is_needed, units):
        picked[unit] = None
        pay(unit, 1)
    for unit in reversed(list(picked)):
        pay(unit, -1)
        if is_needed(unit):
            pay(unit, 1)
        else:
            del picked[unit]
    return list(picked)
