"""Let short tasks borrow the CPUs of batch tasks, instead of waiting or preempting.

The master does not record whose CPUs a task has borrowed. Instead, each agent has a *debt*: the
CPUs by which its tasks exceed the agent. Each scheduling pass starts by assuming that all loans
end, keeps just enough of them to cover the debt, and adds more for new short tasks. A lender
therefore gets any free CPU on its agent before other work does.

A loan's latest end is fixed when the loan begins, at the time when the lender would exceed its
bound. A short task can use the loan only if its time limit ends before then.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from master.allocator.needs import Rank
from master.allocator.quantities import covers
from master.allocator.scheduler import topology
from master.allocator.scheduler.entitlement import is_entitled
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.policy import Pool
from master.allocator.scheduler.prices import is_reserved_elsewhere
from master.allocator.scheduler.reach import Mask
from master.allocator.scheduler.rights import may_borrow
from master.allocator.scheduler.units import Unit, cpus_of, rank_of
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import Pause
from mesos_py.model.loans import BORROWER_SLOWDOWN, MAX_LENT_S, longest_loan_s
from mesos_py.model.messages import framework_name
from mesos_py.model.task_units import MAX_SHORT_LIMIT_S

# A loan outlasts the borrower's time limit by at least this margin, to allow for the launch. A new
# loan needs twice the margin, so that it is still usable in the next scheduling pass.
_MARGIN_S: Final = 5.0
# How often to check whether a task that has reached its bound may lend again.
_RECHECK_S: Final = 60.0
# In a large cluster, a search for lenders samples _SAMPLE_SIZE agents. One scheduling pass takes at
# most _MAX_SAMPLES samples.
_SAMPLE_SIZE: Final = 500
_MAX_SAMPLES: Final = 8

# The cost of borrowing from some tasks. The fields are compared in order: whether a new loan is
# needed, the CPUs of the lenders beyond those borrowed, and how long the lenders have lent so far.
type _Price = tuple[int, int, float]


def _is_changing_hands(wait: Wait, site: Site) -> bool:
    """Return whether an agent has exiting tasks, or is booked for another preemption or gang.

    A lender on such an agent would be repaid with CPUs that are meant for that other work.
    """
    others = (each.wait for each in site.placed if each.wait is not wait)
    return bool(site.stopped) or any(each.paid or each.need.gang for each in others)


def _borrows_until_s(since_s: float, limit_s: float) -> float:
    """Return until when a short task needs a loan.

    The longest time limits, once extended, would exceed a lender's bound. Such a task may spend its
    last minutes sharing the CPUs without a loan.
    """
    return since_s + min(limit_s * BORROWER_SLOWDOWN, MAX_SHORT_LIMIT_S)


def _debts(model: Model, agent_id: str) -> dict[float, int]:
    """Return how many CPUs an agent's borrowers need now, and at each time that one of them ends.

    As on the agent, the newest short tasks count as the borrowers.
    """
    left = debt = -model.site(agent_id).spare.get("cpus", 0)
    parts = []
    for task in sorted(model.units.tasks_on(agent_id), key=lambda each: -each.since_s):
        if left > 0 and (limit_s := task.until_s - task.since_s) < MAX_SHORT_LIMIT_S + 1:
            parts.append((_borrows_until_s(task.since_s, limit_s), min(left, cpus_of([task]))))
            left -= cpus_of([task])
    later = {at_s: sum(cpus for end_s, cpus in parts if end_s >= at_s) for at_s, _ in parts}
    return later | {-math.inf: debt}


def _needed(model: Model, lenders: Sequence[Unit]) -> list[Unit]:
    """Return the lenders that must keep lending, so that a loan covers each borrower to its end."""
    uncovered = {
        each: _debts(model, each) for each in {t.agent_id for u in lenders for t in u.tasks}
    }

    def cover(unit: Unit, sign: int) -> bool:
        """Add or remove a lender. Return whether CPUs are then lacking during its loan."""
        is_lacking = False
        for task in unit.tasks:
            for at_s in (each for each in uncovered[task.agent_id] if each <= task.resumes_s):
                uncovered[task.agent_id][at_s] -= sign * cpus_of([task])
                is_lacking |= uncovered[task.agent_id][at_s] > 0
        return is_lacking

    for unit in lenders:
        cover(unit, 1)
    needed = []
    # Release the loans that end last first, because new borrowers can use those.
    for unit in sorted(lenders, key=lambda each: (-each.first.resumes_s, -cpus_of(each.tasks))):
        if cover(unit, -1):
            cover(unit, 1)
            needed.append(unit)
    return needed


class Lending:
    """The part of a scheduling pass that chooses which tasks lend their CPUs.

    Attributes:
        wake_s: When to check again whether a task can lend, which no event reports.
    """

    def __init__(self, model: Model, vacancies: Vacancies, *, is_enabled: bool) -> None:
        self.wake_s = math.inf
        self._model = model
        self._vacancies = vacancies
        self._is_enabled = is_enabled and model.policy.allows_loans
        # The tasks and gangs that were lending when the scheduling pass began.
        self._before: list[Unit] = []
        self._samples: dict[Mask, list[str]] = {}
        # By (role, user), the lowest `Rank` of any pausable task on the sampled agents.
        self._lowest: dict[tuple[str, str], Rank] = {}

    def begin(self) -> None:
        """Keep the loans whose CPUs other tasks still use."""
        model, lent = self._model, self._model.rules.holds.lent
        sites = {each: model.site(each) for each in lent if model.has_agent(each)}
        units = dict.fromkeys(unit for each in sites for unit in model.units.on(each))
        self._before = [u for u in units if any(t.paused_since_s is not None for t in u.tasks)]
        for agent_id, site in sites.items():
            model.recall(site, lent[agent_id])
        for unit in _needed(model, [each for each in self._before if each.is_lending]):
            model.lend(unit)
        for site in sites.values():
            site.spare["cpus"] = max(0, site.spare["cpus"])
        if sites:
            # Until now, the idle CPUs of lending tasks counted as free.
            model.deficit = model.rules.quota.deficit()

    def can_lend_later(self, wait: Wait, count: int, pools: Sequence[Pool]) -> bool:
        """Return whether `count` tasks could borrow CPUs once the current preemptions finish."""
        model, mark = self._model, self._model.mark()
        if not (wait.is_short and (model.stopped or any(b.wait.paid for b in model.bookings))):
            return False
        placed = self.lend(wait, count, pools, is_later=True)
        model.undo(mark)
        return placed == count

    def lend(self, wait: Wait, count: int, pools: Sequence[Pool], *, is_later: bool = False) -> int:
        """Place up to `count` short tasks on borrowed CPUs. Return the number placed.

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
        # price was computed, and the lenders.
        queue: list[tuple[_Price, int, int, list[Unit]]]
        queue, placed = [((0, 0, 0.0), number, -1, []) for number in range(len(sites))], 0
        while queue and placed < count:
            price, number, seen, units = heapq.heappop(queue)
            site = sites[number]
            if seen == placed:
                self._borrow(wait, site, units)
                model.place(wait, site, is_borrowing=True)
                placed += 1
                is_within = is_within and (wait.need.gang or is_entitled(model.policy, wait, 1))
                heapq.heappush(queue, ((0, 0, 0.0), number, -1, []))
            elif found := self._cheapest_on(wait, site, is_within=is_within):
                price, units = found
                heapq.heappush(queue, (price, number, placed, units))
        return placed

    def could_borrow(self, wait: Wait, fits: Callable[[Wait], bool]) -> bool:
        """Return whether a short time limit would let `wait` borrow CPUs now.

        `fits` tests whether the tasks of a `Wait` fit on free resources.
        """
        if wait.is_short or wait.need.service:
            return False
        wait = replace(wait, need=replace(wait.need, max_task_s=MAX_SHORT_LIMIT_S))
        if fits(wait):
            return False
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
        """Yield a `Pause` for each loan to end or to begin."""
        model = self._model
        for unit in (each for each in self._before if each not in model.lenders):
            for task in (each for each in unit.tasks if each.paused_since_s is not None):
                yield Pause(task.framework_id, task.agent_id, task.task_id, None)
        borrowers = {b.agent_id: b.owner.framework_id for b in model.bookings if b.is_borrowing}
        for unit in (each for each in model.lenders if not each.is_lending):
            borrower = max(borrowers.get(task.agent_id, "") for task in unit.tasks)
            row, until_s = model.policy.roster.row(borrower), self._loan_ends_s(unit)
            reason = "for short work of " + framework_name(row.name if row else "", borrower)
            for task in unit.tasks:
                yield Pause(task.framework_id, task.agent_id, task.task_id, until_s, reason)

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
        """Return whether a task could start on an agent if it borrowed CPUs.

        The result is false if borrowing would delay a booking. That can happen because a lender is
        repaid with the first CPUs that become free, even if they were booked for other work.
        """
        model, future = self._model, site.future
        ends_s = model.now_s + (wait.need.max_task_s or math.inf) * BORROWER_SLOWDOWN
        is_late = future is not None and ends_s > future.start_s
        if future is not None and is_late:
            is_tight = future.is_certain and not covers(future.slack, wait.size)
            if is_tight or future.kept.get("cpus"):
                return False
        others = {name: milli for name, milli in wait.size.items() if name != "cpus"}
        # Exiting tasks repay an overdraft, which lowers `site.borrowed`.
        is_overdrawn = site.overdrawn and site.borrowed
        is_open = not (is_overdrawn or self._is_reserved(site) or model.is_declined(wait, site))
        return is_open and covers(model.room(wait, site), others)

    def _is_reserved(self, site: Site) -> bool:
        """Return whether a loan on an agent could overlap an advance reservation or maintenance."""
        soon_s = self._model.now_s + MAX_LENT_S * BORROWER_SLOWDOWN
        return any(each.start_s < soon_s for each in site.agent.windows)

    def _cheapest_on(
        self, wait: Wait, site: Site, *, is_within: bool
    ) -> tuple[_Price, list[Unit]] | None:
        """Return the cost and the further lenders to fit one more task on an agent, or None."""
        model, agent_id, mark = self._model, site.agent.agent_id, self._model.mark()
        if not (lacking := self._missing(wait, site)):
            return None
        if site.future is not None and not self._lacks_only_cpus(wait, site):
            return None  # Earlier borrowers have used up what the booking can spare.
        lenders = [each for each in model.units.on(agent_id) if each in model.lenders]
        is_own = (may_borrow(model, wait, each, site.pool, is_within=False) for each in lenders)
        if is_within or any(is_own):
            ending = (each for each in lenders if not self._outlasts(each, wait))
            lacking -= max(0, site.loan - sum(cpus_of(each.on(agent_id)) for each in ending))
        units = [each for each in model.units.on(agent_id) if self._can_lend(each, wait)]
        units.sort(key=lambda unit: _price([unit], lacking))
        picked: list[Unit] = []
        left = lacking
        for unit in units:
            if left > 0 and may_borrow(model, wait, unit, site.pool, is_within=is_within):
                # Record the loan now, because the next call of `may_borrow` must see the lower
                # usage of the lender's user.
                model.lend(unit)
                picked.append(unit)
                left -= cpus_of(unit.on(agent_id))
        model.undo(mark)
        if left > 0:
            return None
        for unit in picked[::-1]:
            if left + (cpus := cpus_of(unit.on(agent_id))) <= 0:
                picked.remove(unit)
                left += cpus
        self._borrow(wait, site, picked)
        obstacle = model.obstacle(wait, site, is_borrowing=True)
        if obstacle == "quota" and model.stopped:
            # Until preempted tasks exit, both they and their replacements count against quota.
            obstacle = model.obstacle(wait, site, coming=True)
        model.undo(mark)
        return None if obstacle else (_price(picked, max(0, lacking)), picked)

    def _missing(self, wait: Wait, site: Site) -> int:
        return max(0, wait.size["cpus"] - self._model.room(wait, site).get("cpus", 0))

    def _borrow(self, wait: Wait, site: Site, units: Sequence[Unit]) -> None:
        cpus = self._missing(wait, site)
        for unit in units:
            self._model.lend(unit)
        self._model.borrow(site, min(site.loan, cpus))

    # --- Units -----------------------------------------------------------------------------------

    def _can_lend(self, unit: Unit, wait: Wait) -> bool:
        model, now_s = self._model, self._model.now_s
        if unit in model.lenders or unit in model.stopped or unit.is_leaving or unit.noticed_for:
            return False
        if not all(task.unit.pausable and not task.unit.service for task in unit.tasks):
            return False
        if model.is_guest(wait) and is_reserved_elsewhere(
            model, wait, unit, model.site(unit.first.agent_id)
        ):
            return False
        if not all(task.can_pause for task in unit.tasks):
            # The task may still be starting. Retry with backoff, in case it can never lend.
            self.wake_s = min(self.wake_s, now_s + max(1.0, (now_s - unit.since_s) / 4))
            return False
        if not self._outlasts(unit, wait):
            self.wake_s = min(self.wake_s, now_s + _RECHECK_S)
            return False
        return unit.is_lending or not (unit in self._before or self._delays_a_start(unit))

    def _loan_ends_s(self, unit: Unit) -> float:
        """Return the latest end of a unit's current loan, or of a loan that began now."""
        if unit.is_lending:
            return unit.first.resumes_s
        now_s = self._model.now_s
        return now_s + min(longest_loan_s(task.recent_loans, now_s) for task in unit.tasks)

    def _outlasts(self, unit: Unit, wait: Wait) -> bool:
        ends_s = _borrows_until_s(self._model.now_s, wait.need.max_task_s or math.inf)
        return ends_s + _MARGIN_S * (1 if unit.is_lending else 2) <= self._loan_ends_s(unit)

    def _delays_a_start(self, unit: Unit) -> bool:
        """Return whether a new loan could extend the time limit of `unit` past a booked start."""
        for task in unit.tasks:
            site = self._model.site(task.agent_id)
            starts = [each.start_s for each in site.agent.windows]
            if site.future is not None and site.future.is_certain:
                starts.append(site.future.start_s)
            if self._is_reserved(site) or any(0 <= s - task.until_s < MAX_LENT_S for s in starts):
                return True
        return False


def _price(units: Sequence[Unit], cpus: int) -> _Price:
    """Return the cost of borrowing `cpus` from `units`."""
    tasks = [task for unit in units for task in unit.tasks]
    is_new = any(not unit.is_lending for unit in units)
    return is_new, max(0, cpus_of(tasks) - cpus), max((t.paused_s for t in tasks), default=0.0)
