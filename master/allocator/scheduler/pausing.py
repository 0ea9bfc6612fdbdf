"""Pause batch tasks, so that short tasks can borrow their CPUs instead of waiting or preempting.

Each scheduling pass starts by assuming that all paused tasks resume. The pass keeps just enough of
them paused to cover the CPUs that are still borrowed, and pauses more for new short tasks. As a
result, a paused task gets any free CPU on its agent before other work does, and resumes as soon as
possible.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple, TypeAlias

from master.allocator.needs import Rank
from master.allocator.quantities import covers
from master.allocator.scheduler import loans, topology, windows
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

# A pause outlasts the borrowing task's time limit by at least this margin, to allow for startup and
# exit. Pauses are requested with twice the margin, so that not every scheduling pass has to extend
# them.
_MARGIN_S: Final = 90.0
# In a large cluster, a search for tasks to pause samples _SAMPLE_SIZE agents. One scheduling pass
# takes at most _MAX_SAMPLES samples.
_SAMPLE_SIZE: Final = 500
_MAX_SAMPLES: Final = 8

# The cost of pausing some tasks. The fields are compared in order: whether a new pause is needed,
# GPUs left idle, CPUs left idle, and the fraction of their lifetime that the tasks spent paused.
_Price: TypeAlias = tuple[int, int, int, float]


class _Borrower(NamedTuple):
    ends_s: float
    framework_id: str


def _is_changing_hands(wait: Wait, site: Site) -> bool:
    """Return whether an agent has exiting tasks, or is booked for another preemption or gang.

    A task paused on such an agent would resume on CPUs that are meant for that other work.
    """
    others = (each.wait for each in site.placed if each.wait is not wait)
    return bool(site.stopped) or any(each.paid or each.need.gang for each in others)


class Pauser:
    """The part of a scheduling pass that chooses which tasks to pause and resume.

    Attributes:
        wake_s: When to check again whether a task has become pausable, which no event reports.
    """

    def __init__(self, model: Model, vacancies: Vacancies, *, is_enabled: bool) -> None:
        self.wake_s = math.inf
        self._model = model
        self._vacancies = vacancies
        self._is_enabled = is_enabled and not model.policy.is_paused
        # The tasks and gangs that were at least partly paused when the scheduling pass began.
        self._before: list[Unit] = []
        self._samples: dict[Mask, list[str]] = {}
        # By (role, user), the lowest `Rank` of any pausable task on the sampled agents.
        self._lowest: dict[tuple[str, str], Rank] = {}

    def begin(self) -> None:
        """Keep tasks paused while other tasks still use their CPUs."""
        self._before = loans.keep_paused(self._model)

    def can_lend_later(self, wait: Wait, count: int, pools: Sequence[Pool]) -> bool:
        """Return whether `count` tasks could borrow CPUs once the current preemptions finish."""
        model, mark = self._model, self._model.mark()
        if not (wait.is_short and (model.stopped or any(b.wait.paid for b in model.bookings))):
            return False
        placed = self.lend(wait, count, pools, is_later=True)
        model.undo(mark)
        return placed == count

    def lend(self, wait: Wait, count: int, pools: Sequence[Pool], *, is_later: bool = False) -> int:
        """Place up to `count` short tasks on the CPUs of paused tasks. Return the number placed.

        If `is_later`, assume that the preemptions in progress are complete.
        """
        model = self._model
        if not (self._is_enabled and wait.is_short and "cpus" in wait.size):
            return 0
        is_within = is_entitled(model.policy, wait, count if wait.need.gang else 1)
        agent_ids = self._sample(wait, pools)
        if not (is_within or self._lowest.get(wait.contender.owner, wait.rank) < wait.rank):
            return 0
        sites = [s for s in model.sites_for(wait, agent_ids) if self._lacks_only_cpus(wait, s)]
        sites = [each for each in sites if is_later or not _is_changing_hands(wait, each)]
        # Each heap entry has the price, the index into `sites`, the value of `placed` when the
        # price was computed, and the units to pause.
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
            elif found := self._cheapest_on(wait, site, is_within=is_within):
                price, units = found
                heapq.heappush(queue, (price, number, placed, units))
        return placed

    def limit_to_borrow_s(self, wait: Wait, fits: Callable[[Wait], bool]) -> float:
        """Return a shorter time limit that would let `wait` borrow CPUs now, or 0 if none would.

        `fits` tests whether the tasks of a `Wait` fit on free resources.
        """
        model, own_s = self._model, wait.need.max_task_s or math.inf
        starts = (w.start_s for agent in model.policy.reach.with_windows for w in agent.windows)
        gaps = (start_s - model.now_s for start_s in starts)
        limits = {each for each in gaps if 2 <= each < min(own_s, MAX_PAUSING_LIMIT_S)}
        limits |= set() if wait.is_short else {MAX_PAUSING_LIMIT_S}
        for limit_s in (max(limits), min(limits)) if limits and not wait.need.service else ():
            # Subtract a millisecond, so that rounding cannot make the task overlap the advance
            # reservation or maintenance.
            limited = replace(wait, need=replace(wait.need, max_task_s=limit_s - 1e-3))
            if fits(limited):
                break
            if self._could_borrow(limited):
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
        """Yield a `Pause` for each task to resume, to pause, or to keep paused for longer."""
        model, borrowers = self._model, dict[str, list[_Borrower]]()
        for unit in (each for each in self._before if each not in model.paused):
            for task in (each for each in unit.tasks if each.paused_since_s is not None):
                yield Pause(task.framework_id, task.agent_id, task.task_id, None)
        for booking in (each for each in model.bookings if each.is_borrowing):
            borrower = _Borrower(model.ends_s(booking.wait), booking.owner.framework_id)
            borrowers.setdefault(booking.agent_id, []).append(borrower)
        for unit in (each for each in model.paused if loans.may_lend(each, model.now_s)):
            found = [each for task in unit.tasks for each in borrowers.get(task.agent_id, ())]
            last = max((*found, *self._running_borrowers(unit)), default=None)
            if last is None or (unit.is_paused and unit.first.resumes_s >= last.ends_s + _MARGIN_S):
                continue
            row = model.policy.roster.row(last.framework_id)
            reason = (
                f"for short work of framework {row.name if row else ''!r} ({last.framework_id})"
            )
            for task in unit.tasks:
                until_s = last.ends_s + 2 * _MARGIN_S
                yield Pause(task.framework_id, task.agent_id, task.task_id, until_s, reason)

    def _running_borrowers(self, unit: Unit) -> Iterator[_Borrower]:
        """Yield the running short tasks for which `unit` may have to stay paused.

        If another paused task on the same agent resumes, the short tasks that borrowed its CPUs may
        now depend on the CPUs of `unit` instead.
        """
        model = self._model
        agent_ids = {task.agent_id for task in unit.tasks}
        resuming = (each for each in self._before if each not in model.paused)
        for agent_id in agent_ids.intersection(t.agent_id for u in resuming for t in u.tasks):
            for task in model.units.tasks_on(agent_id):
                is_short_task = task.until_s <= task.since_s + MAX_PAUSING_LIMIT_S
                if is_short_task and not self._delays_a_start(unit, task.until_s):
                    yield _Borrower(task.until_s, task.framework_id)

    # --- Agents ----------------------------------------------------------------------------------

    def _sample(self, wait: Wait, pools: Sequence[Pool]) -> list[str]:
        """Return a sample of the agents that have pausable tasks and could run `wait`'s tasks."""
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
        """Return whether a task could start on an agent if it borrowed CPUs from paused tasks.

        The result is false if borrowing would delay a booking. That can happen because a paused
        task resumes on the first CPUs that become free, even if they were booked for other work.
        """
        model, future = self._model, site.future
        is_late = future is not None and model.ends_s(wait) > future.start_s
        if future is not None and is_late and (future.is_certain or future.kept.get("cpus")):
            return False
        if site.overdrawn or model.in_the_way(wait, site):
            return False
        others = {name: milli for name, milli in wait.size.items() if name != "cpus"}
        return covers(model.room(wait, site), others) and not model.is_declined(wait, site)

    def _cheapest_on(
        self, wait: Wait, site: Site, *, is_within: bool
    ) -> tuple[_Price, list[Unit]] | None:
        """Return the cost and the tasks to pause to fit one more task on an agent, or None."""
        model, agent_id, mark = self._model, site.agent.agent_id, self._model.mark()
        lacking = unpaused = self._lacking(wait, site)[1]
        lenders = (each for each in model.units.on(agent_id) if each in model.paused)
        is_own = (may_pause(model, wait, each, site.pool, is_within=False) for each in lenders)
        if lacking <= 0 and not (is_within or any(is_own)):
            return None
        units = [each for each in model.units.on(agent_id) if self._is_pausable(each, wait)]
        units.sort(key=lambda unit: self._price([unit], cpus_of(unit.on(agent_id)) - lacking))
        picked: list[Unit] = []
        for unit in units:
            if lacking > 0 and may_pause(model, wait, unit, site.pool, is_within=is_within):
                # Record the pause now, because it lowers the paused user's usage. The next call of
                # `may_pause` must see the lower usage.
                model.pause(unit, lends=True)
                picked.append(unit)
                lacking -= cpus_of(unit.on(agent_id))
        model.undo(mark)
        if lacking > 0:
            return None
        picked = loans.enough(picked, {agent_id: unpaused})
        self._borrow(wait, site, picked)
        obstacle, idle = model.obstacle(wait, site), site.loan
        if obstacle == "quota" and model.stopped:
            # Until preempted tasks exit, both they and their replacements count against quota.
            # Check again as if the preempted tasks had exited.
            obstacle = model.obstacle(wait, site, coming=True)
        model.undo(mark)
        return None if obstacle else (self._price(picked, idle), picked)

    def _lacking(self, wait: Wait, site: Site) -> tuple[int, int]:
        """Return the CPUs that a task must borrow, and how many of those require new pauses.

        CPUs that are free but kept for a guarantee do not count as available.
        """
        model, cpus = self._model, wait.size["cpus"]
        missing = max(0, cpus - model.room(wait, site).get("cpus", 0))
        cap = model.rules.caps(wait.contender.role, site.agent).get("cpus")
        denied = cpus - cap.maximum if cap is not None and cap.code == "quota" else 0
        return max(missing, denied), max(missing, denied) - site.loan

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
        if unit.has_paused_tasks != unit.is_paused or not loans.may_lend(unit, model.now_s):
            self.wake_s = min(self.wake_s, self._retry_s(unit))
            return False
        agents = (model.site(task.agent_id).agent for task in unit.tasks)
        if any(
            windows.open_to(a, unit.first.role, model.now_s, MAX_PAUSING_LIMIT_S) for a in agents
        ):
            return False
        return not self._delays_a_start(unit, model.ends_s(wait))

    def _delays_a_start(self, unit: Unit, work_ends_s: float) -> bool:
        """Return whether a pause until `work_ends_s` could make `unit` overrun a booked start."""
        model = self._model
        # A paused task's end time already includes its current pause, so count only the extension.
        since_s = unit.first.resumes_s if unit.is_paused else model.now_s
        delay_s = max(0.0, work_ends_s + 2 * _MARGIN_S - since_s)
        for task in unit.tasks:
            site = model.site(task.agent_id)
            starts = [each.start_s for each in site.agent.windows]
            if site.future is not None and site.future.is_certain:
                starts.append(site.future.start_s)
            if any(task.until_s <= start_s < task.until_s + delay_s for start_s in starts):
                return True
        return False

    def _retry_s(self, unit: Unit) -> float:
        """Return when to check again whether a running task or gang has become pausable."""
        now_s, labels = self._model.now_s, unit.first.unit
        if unit.has_paused_tasks or labels.service or not labels.pausable:
            return math.inf
        if not loans.is_within_bound(unit, now_s):
            return unit.since_s + unit.paused_s(now_s) / loans.MAX_PAUSED_PART + 1.0
        # The task is probably still starting. Retry with backoff, in case its agent cannot pause
        # tasks at all.
        return now_s + max(1.0, (now_s - unit.since_s) / 4)

    def _price(self, units: Sequence[Unit], surplus: int) -> _Price:
        """Return the cost of pausing `units`, which leaves `surplus` CPUs idle on the agent."""
        gpus = sum(task.resources.scalars.get("gpus", 0) for u in units for task in u.tasks)
        remote = sum(cpus_of(u.tasks) - cpus_of(u.on(u.first.agent_id)) for u in units)
        new = any(not unit.is_paused for unit in units)
        part = max((loans.paused_part(unit, self._model.now_s) for unit in units), default=0.0)
        return new, gpus, max(0, surplus) + remote, part
