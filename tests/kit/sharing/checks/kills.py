"""Checks of preemption: who may lose a task, for whom, and at what cost.

A round is the set of notices that the master issues at once for one framework. The oracle judges a
round when it begins, and again if some notices are withdrawn. It reports the verdict only if a task
is then killed.
"""

import math
from collections import Counter
from dataclasses import dataclass
from functools import partial

from tests.kit.sharing import sizes
from tests.kit.sharing.checks import victims
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.victims import lost_work, tasks_of
from tests.kit.sharing.sizes import EPSILON, KINDS, NOTHING
from tests.kit.sharing.state import FAIR_SHARE_WAIT_S, Violation

# Tasks that were placed in the same allocation cycle have started after this time.
_SETTLE_S = 0.005
# The time from a kill until the claimant must have started a task.
_USE_S = 20
# The default notice, and the time that the master allows for an exit.
_GRACE_S = 5 + 2
# A kill may lose this many times the work of the cheapest choice, plus this age for each task.
_COST_FACTOR, _COST_SLACK_S = 1.5, 5
_GUARANTEE, _OWN_RANK, _OWN_CHEAP = "guarantee", "own rank", "own cheap work"
_RESERVATION, _OWNED_HOST = "reservation", "owned host"
_CHEAP, _WAITED = "fair share, cheap", "fair share, waited"
_YIELDS = "preemptible work yields"


@dataclass(eq=False)
class Round:
    beneficiary: str
    began_s: float
    deadline_s: float
    claimants: tuple = ()
    violation: Violation | None = None
    has_killed: bool = False


class KillsAreJustified(Check):
    """Rules 3 to 8."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        # The round of each task that has a notice, and of each task that ever had one.
        self._noticed, self._last_round = {}, {}
        self._causes = {}
        self._broken_gangs = set()

    def on_revocations(self, revocations):
        state, before, new = self.state, self._noticed, {}
        self._noticed = {}
        for plan, deadline_s in revocations:
            for task in filter(None, map(state.tasks.get, plan.task_ids)):
                round_ = self._last_round.get(task)
                if not task.dying and not (round_ and round_.deadline_s == deadline_s):
                    state.log(f"{task} gets notice: {plan.reason}")
                    if task.work.job.min_ready and task.work.job.scheduler == "jobs":
                        # The job scheduler asks for a successor as soon as it has the notice.
                        task.work.waiting_since_s = min(task.work.waiting_since_s, state.now_s)
                    round_ = Round(plan.beneficiary, state.now_s, deadline_s)
                    round_ = self._last_round[task] = new.setdefault(plan.beneficiary, round_)
                self._noticed[task] = round_
        withdrawn = [x for x in before if x not in self._noticed and x.task_id in state.tasks]
        if withdrawn:
            state.log(f"the notices of {withdrawn} are withdrawn")
        reduced = [before[x] for x in withdrawn if before[x] and not before[x].has_killed]
        for round_ in dict.fromkeys([*new.values(), *reduced]):
            tasks = [task for task, each in self._noticed.items() if each is round_]
            self.cluster.after(_SETTLE_S, partial(self._judge, round_, tasks))

    def on_end(self, task, finished):
        if task.work.job.gang and task.work.tasks and not finished:
            self._broken_gangs.add(task.work)
        else:
            self._broken_gangs.discard(task.work)

    def on_kill(self, task):
        state, work = self.state, task.work
        state.log(f"{task} is killed at the age of {state.now_s - task.started_s:.0f} s")
        if work in self._broken_gangs or (work.job.gang and any(x.dying for x in work.tasks)):
            return
        round_ = self._last_round.get(task)
        if state.must_move(task) and not round_:
            return
        self.require("kill-has-notice", round_ is not None, f"{task} had no notice")
        if not round_.has_killed:
            round_.has_killed = True
            # A scheduler may kill its task as soon as it has the notice.
            self.cluster.after(2 * _SETTLE_S, lambda: self._report(round_))

    def _report(self, round_):
        if round_.violation:
            raise round_.violation
        wait_s = max(0, round_.deadline_s - self.state.now_s) + _USE_S
        self.cluster.after(wait_s, lambda: self._check_use(round_))

    def _check_use(self, round_):
        if round_.claimants and self.state.disturbed_s <= round_.began_s:
            started = any(each.last_launch_s > round_.began_s for each in round_.claimants)
            self.require("kill-is-used", started, f"{round_.claimants} started no task")

    def _judge(self, round_, tasks):
        state, round_.violation = self.state, None
        units = state.units(task for task in tasks if task.task_id in state.tasks)
        if not units or state.disturbed_s > round_.began_s:
            return
        others = [task for task, each in self._noticed.items() if each is not round_]
        others += [x for x in state.tasks.values() if x.dying or x.work in self._broken_gangs]
        leaving = tasks_of(state.units(x for x in others if x.task_id in state.tasks))
        leaving -= tasks_of(units)
        # A gang that is waiting for its last members to exit can already be a claimant.
        round_.claimants = tuple(
            work
            for work in state.works
            if work.wanted > sum(x not in leaving and not state.must_move(x) for x in work.tasks)
            and getattr(self.cluster.framework_of(work), "framework_id", "") == round_.beneficiary
        )
        try:
            self.require("kill-has-claimant", round_.claimants, f"nothing waits for {units}")
            self._judge_round(round_, units, leaving)
        except Violation as violation:
            # The time limits would cancel the kill, but a scheduler may act on the notice.
            if violation.rule == "limits-come-first":
                raise
            round_.violation = violation

    def _judge_round(self, round_, units, leaving):
        state = self.state
        ending = {task for task in state.tasks.values() if task.deadline_s <= round_.deadline_s}
        # When some notices are withdrawn, the master may count on a later time limit instead.
        until_s = state.now_s + round_.deadline_s - round_.began_s
        gone = (
            leaving | tasks_of(units) | {x for x in state.tasks.values() if x.deadline_s <= until_s}
        )
        # GPUs that are freed for other claimants do not stay free, and so keep no CPUs.
        choices = gone, gone - {task for task in leaving if task.work.size[2]}
        fitting = [
            each
            for each in round_.claimants
            if any(state.room(each, x, headroom=False, preempts=True) for x in choices)
        ]
        self.require("kill-makes-room", fitting, f"{round_.claimants} cannot run without {units}")
        for unit in units:
            causes = (self._cause(each, unit, gone, round_.began_s) for each in fitting)
            cause = next(filter(None, causes), "")
            message = (
                f"no rule lets {fitting} preempt {unit}. {self._describe(*fitting, unit[0].work)}"
            )
            self.require("kill-has-cause", cause, message)
            self.reach(f"cause: {cause}")
            self._causes.update(dict.fromkeys(unit, cause))
            if cause == _RESERVATION:
                self._check_reservation(fitting, unit, round_)
        for unit in units:
            if self._causes[unit[0]] in (_CHEAP, _WAITED):
                self._check_victim_keeps_share(fitting, unit, gone)
                self._check_service(fitting, unit, gone)
        # With several claims at once, the oracle cannot tell which resources are meant for which.
        if len(round_.claimants) == 1 and not leaving:
            self._check_choice(fitting[0], units, ending)

    def _check_reservation(self, claimants, unit, round_):
        """Require that the victim could not have been kept out of the reservation."""
        state, task = self.state, unit[0]
        window = next(filter(None, (state.reservation_against(x, unit) for x in claimants)))
        is_avoidable = task.deadline_s < math.inf and task.started_s > window.announced_s + 0.01
        if not window.size and round_.deadline_s >= window.start_s:
            message = f"{unit} has a time limit, and started after {window} was booked"
            self.require("reservation-spares-limited-tasks", not is_avoidable, message)

    def _describe(self, *works):
        return "; ".join(
            f"{owner} holds {self.state.usage(owner)} of a share from "
            f"{_short(self.shares.low(owner))} to {_short(self.shares.high(owner))}"
            for owner in dict.fromkeys(work.owner for work in works)
        )

    def _cause(self, claimant, unit, gone, noticed_s):
        """Return the rule that lets the claimant preempt a unit, or ""."""
        state, victim = self.state, unit[0].work
        role, guarantee = victims.guarantee_of(state, claimant)
        window = state.reservation_against(claimant, unit)
        if window and noticed_s + _GRACE_S >= window.start_s:
            return _RESERVATION
        if role in state.owners.values():
            # An owner of hosts reclaims those, and has no guarantee on other agents.
            if not victim.is_under(role) and any(state.owners.get(x.host) == role for x in unit):
                return _OWNED_HOST
            guarantee = NOTHING
        # A guarantee that names no GPUs does not restrict them.
        guarantee = *guarantee[:2], guarantee[2] or math.inf
        if not victim.is_under(role) and victims.units_within(
            state, claimant, role, guarantee, gone
        ):
            node, protected = victims.guarantee_of(state, victim)
            if any(sizes.excess(state.usage(node), protected)):
                return _GUARANTEE
        if claimant.owner == victim.owner and claimant is not victim:
            if claimant.job.priority > victim.job.priority:
                return _OWN_RANK
            if victim.job.preemptible:
                return _OWN_CHEAP
        if self._yields(claimant, unit, gone):
            return _YIELDS
        if self._units_within_share(claimant, victim, gone):
            # A new master does not know for how long the claimant has waited.
            since_s = max(
                claimant.waiting_since_s, claimant.last_launch_s, state.faulted_s + _USE_S
            )
            if victims.is_cheap(unit, noticed_s, since_s + 3):
                return _CHEAP
            # An owner's wait also counts for its work of a higher rank, which has to go first.
            own = (x for x in state.works if x.owner == claimant.owner and x.turn < claimant.turn)
            since_s = min(each.waiting_since_s for each in (claimant, *own))
            if state.now_s - since_s >= FAIR_SHARE_WAIT_S - 1 and not victims.is_too_costly(
                unit, claimant, noticed_s - 1
            ):
                return _WAITED
        return ""

    def _units_within_share(self, claimant, victim, gone=()):
        return victims.units_claimed(self.state, self.shares, claimant, victim, gone)

    def _yields(self, claimant, unit, gone):
        """Return whether the unit is preemptible, and the claimant stays below its owner."""
        victim = unit[0].work
        if claimant.owner == victim.owner or not victim.job.preemptible:
            return False
        own = {task for task in gone if task.work.owner != victim.owner}
        if victims.lead(self.state, claimant, victim, claimant_loses=own) > 0:
            return True
        # The victim's owner may be about to replace some of its own tasks with larger ones.
        swaps = {
            task: round_.claimants[0]
            for task, round_ in self._noticed.items()
            if round_ and round_.claimants
            if task.work.owner == round_.claimants[0].owner == victim.owner
        }
        gains = sizes.total(work.unit_size for work in set(swaps.values()))
        changes = {"claimant_loses": own, "victim_loses": set(swaps), "victim_gains": gains}
        return victims.lead(self.state, claimant, victim, **changes) > 0

    def _check_victim_keeps_share(self, claimants, unit, gone):
        """Require that the victim's owner falls below its share by less than one unit."""
        state, victim = self.state, unit[0].work
        taken = {task for task in gone if self._causes.get(task) in (_CHEAP, _WAITED)}
        usage, share = state.usage(victim.owner, taken), self.shares.low(victim.owner)
        lost = {task.work for task in taken if task.work.owner == victim.owner}
        # A large gang is no rounding error, so it counts only up to the size of the claimant.
        holds = any(
            share[k] - usage[k] + EPSILON / 10
            < max(work.size[k], min(work.unit_size[k], claimant.unit_size[k]))
            for work in lost
            for claimant in claimants
            for k in KINDS
            if victim.size[k] and claimant.size[k]
        )
        message = f"{unit} leaves its owner {usage}. {self._describe(*claimants, victim)}"
        self.require("victim-keeps-share", holds, message)

    def _check_service(self, claimants, unit, gone):
        victim = unit[0].work
        if not victim.job.min_ready:
            return
        if not any(each.job.min_ready for each in claimants):
            left = len(set(victim.tasks) - gone)
            message = f"{claimants} leaves {victim} {left} instances"
            self.require("service-keeps-min-ready", left >= victim.job.min_ready, message)
        # If the claimant needs a GPU, killing a batch task without one would not help.
        needs_gpu = victim.size[2] and all(each.size[2] for each in claimants)
        batch = [
            task
            for task in self.state.tasks.values()
            if task.work.owner == victim.owner and task.work.rank < victim.rank
            if not task.work.job.min_ready and task not in gone
            if task.work.size[2] or not needs_gpu
        ]
        self.require("batch-goes-first", not batch, f"{unit} is preempted before {batch}")

    def _check_choice(self, claimant, units, ending):
        """Require that every victim is needed, and that no valid choice is much cheaper."""
        state, causes = self.state, {self._causes[unit[0]] for unit in units}
        # An advance reservation overrides guarantees, so its claimant can use all that is freed.
        room = state.room(
            claimant, ending | tasks_of(units), headroom=causes != {_RESERVATION}, preempts=True
        )
        count = min(room, claimant.waiting_units)
        if causes <= {_CHEAP, _WAITED}:
            within = max(self._units_within_share(claimant, x[0].work) for x in units)
            count = min(count, within)
        if not count:
            return
        rivals = [each for each in state.waiting() if each is not claimant]
        is_needed = state.room(claimant, ending, rivals=rivals) < count
        self.require("limits-come-first", is_needed, f"the limits of {ending} make room as soon")
        # By rule 8, an owner that loses an instance of a service loses its batch work too.
        serving = {x[0].work.owner for x in units if x[0].work.job.min_ready}
        for unit in (x for x in units if x[0].work.job.min_ready or x[0].work.owner not in serving):
            rest = ending | tasks_of(each for each in units if each is not unit)
            is_needed = state.room(claimant, rest, rivals=rivals, preempts=True) < count
            self.require("victim-is-needed", is_needed, f"{count} of {claimant} fit beside {unit}")
        if len(causes) == 1:
            self._check_cost(claimant, count, units, causes.pop(), rivals)

    def _check_cost(self, claimant, count, units, cause, rivals):
        state, now_s = self.state, self.state.now_s
        # A declared cost may replace the age, so preemptible victims count as free.
        lost = sizes.total(lost_work(x, now_s) for x in units if not x[0].work.job.preemptible)
        if lost == NOTHING or cause == _OWN_CHEAP:
            return
        lowest = min(unit[0].work.rank for unit in units)
        role, _ = victims.guarantee_of(state, claimant)

        def is_candidate(unit):
            work = unit[0].work
            if cause == _OWN_RANK:
                is_kept = len(work.tasks) <= work.job.min_ready and not claimant.job.min_ready
                return work.owner == claimant.owner and work.rank <= lowest and not is_kept
            if work.owner == claimant.owner or (cause == _GUARANTEE and work.is_under(role)):
                return False
            if cause == _RESERVATION and not state.reservation_against(claimant, unit):
                return False
            if cause == _OWNED_HOST and any(state.owners.get(x.host) != role for x in unit):
                return False
            is_cheap = cause != _CHEAP or victims.is_cheap(
                unit, now_s + 10, claimant.waiting_since_s - 1
            )
            return is_cheap and victims.is_lowest_batch(work, state)

        def is_much_cheaper(chosen):
            cost = sizes.total(lost_work(unit, now_s + _COST_SLACK_S) for unit in chosen)
            if any(cost[k] * _COST_FACTOR > lost[k] for k in KINDS):
                return False
            return victims.keeps_shares(state, self.shares, claimant, tasks_of(chosen))

        candidates = list(filter(is_candidate, state.units(state.tasks.values())))
        if cause in (_CHEAP, _WAITED):
            candidates = [x for x in candidates if self._is_owed(claimant, count, x[0].work)]
            candidates = [x for x in candidates if not victims.is_too_costly(x, claimant, now_s)]
        cheaper = victims.search(state, claimant, count, candidates, is_much_cheaper, rivals)
        message = f"{units} lose {lost[0]:.0f} CPU seconds, but {cheaper} would do"
        self.require("kill-is-cheapest", not cheaper, message)

    def _is_owed(self, claimant, count, victim):
        return all(
            victims.units_within(self.state, claimant, node, self.shares.low(node)) >= count
            for node in victims.branch(claimant.owner, victim.owner)
        )


class KillsStop(Check):
    """Rule 6: while the demand is constant, kills never lead back to an earlier placement."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self._placements = {}

    def on_arrival(self, work):
        self._placements.clear()

    def on_fault(self):
        self._placements.clear()

    def on_window(self):
        self._placements.clear()

    def on_end(self, task, finished):
        if finished:
            self._placements.clear()

    def on_kill(self, task):
        state = self.state
        if any(each.dying for each in state.tasks.values()):
            return
        placement = frozenset(Counter((x.work, x.host) for x in state.tasks.values()).items())
        before_s = self._placements.setdefault(placement, state.now_s)
        message = f"the same tasks ran in the same places before the kill at {before_s:.1f} s"
        self.require("kills-stop", before_s == state.now_s, message)


def _short(amount):
    return tuple(round(each, 2) for each in amount)
