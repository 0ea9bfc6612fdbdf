"""Checks of pausing: who may be paused, for whom, for how long, and who must not wait."""

import math
from functools import partial

from tests.kit.sharing import sizes
from tests.kit.sharing.checks import victims
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.victims import tasks_of
from tests.kit.sharing.checks.waits import START_S, QuietCheck, certain_start_s, rivals_of
from tests.kit.sharing.sizes import EPSILON
from tests.kit.sharing.state import SHORT_LIMIT_S

_PROMPT_S = 3
# The events of one decision have all reached their agents after this time.
_SETTLE_S = 0.005
# A claim can take the CPUs of a task that has just ended before the master has paused the next
# unit in place of the one that lent them.
_HANDOVER_S = 0.1
_HOUR_S, _BOUND_S = 3600, 720


def _lent_in_last_hour_s(task, now_s):
    past = (max(0, end_s - max(start_s, now_s - _HOUR_S)) for start_s, end_s in task.spans)
    return sum(past) + task.current_pause_s


def _loan_needed_s(work):
    return min(SHORT_LIMIT_S, 1.25 * (work.job.limit_s + 10))


def _running_cpus(state, host):
    tasks = (x for x in state.tasks.values() if x.host == host and not x.is_paused)
    # A kill resumes a task, so that it can handle its signal.
    return sum(x.work.size[0] for x in tasks if not (x.paused_s and _is_ending(x.work, x)))


def _is_ending(work, task=None):
    """Return whether the task, or any member of a gang, has been killed or lost."""
    if not work.job.gang:
        return task.dying
    return len(work.tasks) < work.wanted or any(each.dying for each in work.tasks)


class PausesAreJustified(Check):
    """Only permitted units are paused, whole, and for short work that is entitled to their CPUs."""

    def on_pause(self, task):
        state, work = self.state, task.work
        is_permitted = work.job.pausable and not (work.job.min_ready or work.size[2])
        is_permitted = is_permitted and not state.scenario.plan
        self.require("pause-is-permitted", is_permitted, f"{task} does not allow pausing")
        self._require_whole_gang(work)
        [unit] = state.units([task])
        if sum(each.is_paused for each in unit) > 1:
            return
        hosts = {each.host for each in unit}
        short = [
            each
            for each in state.works
            if each.is_short and (each.wanted > len(each.tasks) or self._new_tasks(each))
        ]
        causes = (self._cause(each, unit) for each in short if hosts & state.open_hosts(each))
        # `_judge` may still reject a share as the cause, so prefer any other cause.
        cause = min(filter(None, causes), key="share".__eq__, default="")
        share = self.shares.low(work.owner)[0]
        own = [x for x in state.tasks.values() if x.work.owner == work.owner]
        own = [x for x in own if x in unit or not x.is_paused]
        self.cluster.after(_HANDOVER_S, partial(self._judge, unit, cause, share, short, own))

    def _new_tasks(self, work):
        return {task for task in work.tasks if task.started_s > self.state.now_s - _HANDOVER_S}

    def _judge(self, unit, cause, share, short, own):
        """Judge a pause once the master has resumed the units whose turn is over."""
        state, task = self.state, unit[0]
        # Of the owner's units that were paused together, the largest may have been chosen last.
        paused = (x for x in state.paused() if x.work.owner == task.work.owner)
        recent = (x.work for x in paused if x.current_pause_s < 2 * _HANDOVER_S)
        last = max((work.unit_size[0] for work in recent), default=0)
        running = state.usage(task.work.owner, state.paused())[0] + last
        # The master could not know that an agent would be lost just after the pause.
        running += sum(x.work.size[0] for x in own if x.host not in state.agents)
        if cause == "share" and running <= share + EPSILON:
            cause = ""
        message = f"no rule lets {short} pause {unit}"
        if cause:
            self.reach(f"pause: {cause}")
            self.cluster.after(
                START_S, partial(self._require_use, short, state.now_s - _HANDOVER_S)
            )
        elif state.ended_s > state.now_s - 1:
            # A need counts a finished task until its scheduler has withdrawn it.
            def require_resumed():
                self.require("pause-has-cause", not task.is_paused, message)

            self.cluster.after(_PROMPT_S, require_resumed)
        else:
            self.require("pause-has-cause", False, message)

    def on_resume(self, task, length_s):
        self._require_whole_gang(task.work)

    def on_fault(self):
        if self.state.paused():
            self.reach("fault during a pause")

    def _require_whole_gang(self, work):
        def look():
            if work.tasks and not _is_ending(work):
                is_whole = len({each.is_paused for each in work.tasks}) == 1
                self.require("gang-pauses-whole", is_whole, f"only a part of {work} is paused")

        if work.job.gang:
            # After a failover, the members' agents return one by one.
            is_recovering = self.state.now_s - self.state.faulted_s < _PROMPT_S
            self.cluster.after(_PROMPT_S if is_recovering else _SETTLE_S, look)

    def _require_use(self, works, paused_s):
        if self.state.disturbed_s <= paused_s:
            started = any(each.last_launch_s >= paused_s - _HANDOVER_S for each in works)
            self.require("pause-is-used", started, f"{works} started no task")

    def _cause(self, claimant, unit):
        """Return the rule that lets the claimant pause a unit above its share, or ""."""
        state, victim = self.state, unit[0].work
        if claimant.owner == victim.owner:
            return "own priority" if claimant.job.priority > victim.job.priority else ""
        node, protected = victims.guarantee_of(state, victim)
        if not claimant.is_under(node) and not any(sizes.excess(state.usage(node), protected)):
            return ""
        role, guarantee = victims.guarantee_of(state, claimant)
        guarantee, new = (*guarantee[:2], math.inf), self._new_tasks(claimant)
        if not victim.is_under(role) and victims.units_within(
            state, claimant, role, guarantee, new
        ):
            return "guarantee"
        paused = state.paused() - set(unit) | new
        return (
            "share" if victims.units_claimed(state, self.shares, claimant, victim, paused) else ""
        )


class LoansAreRepaid(Check):
    """Lent CPUs go to short work only, within the bound, and return when that work ends."""

    def on_launch(self, task):
        state, work, host = self.state, task.work, task.host
        self._require_capacity(host)
        lenders = [each for each in state.paused() if each.host == host]
        cpus, *others = state.free()[host]
        self.require("agent-is-not-overdrawn", min(others) >= 0, f"h{host} lacks memory or GPUs")
        if not lenders or cpus >= 0:
            return
        if not work.is_short:
            # The short tasks that already run may be the ones on the lent CPUs.
            short = {x for x in state.tasks.values() if x.work.is_short and not x.is_paused}
            cpus = state.free(short)[host][0]
        self.require("loan-is-short", work.is_short or cpus >= 0, f"{task} uses lent CPUs")

    def on_resume(self, task, length_s):
        self.cluster.after(_SETTLE_S, partial(self._require_capacity, task.host))
        self._require_bound(task)

    def on_finish(self):
        for task in self.state.paused():
            self._require_bound(task)

    def _require_bound(self, task):
        lent_s = _lent_in_last_hour_s(task, self.state.now_s)
        message = f"{task} lent its CPUs for {lent_s:.0f} s of an hour"
        self.require("pause-is-bounded", lent_s <= _BOUND_S + _HANDOVER_S, message)

    def _require_capacity(self, host):
        if host in self.state.agents:
            cpus = _running_cpus(self.state, host)
            is_within = cpus <= self.state.agents[host][0]
            self.require("agent-is-not-overdrawn", is_within, f"h{host} runs {cpus} CPUs")

    def on_change(self):
        if self.state.paused():
            for delay_s in (_PROMPT_S, START_S):
                self.cluster.after(delay_s, partial(self._look, self.state.version, delay_s))

    def _look(self, version, quiet_s):
        state = self.state
        if state.version != version:
            return
        may_be_claimed = any(work.is_short for work in state.waiting())
        if quiet_s < START_S and (may_be_claimed or state.now_s - state.faulted_s < START_S):
            return
        for unit in state.units(sorted(state.paused(), key=lambda task: task.task_id)):
            hosts, cpus = [task.host for task in unit], unit[0].work.size[0]
            fits = all(
                _running_cpus(state, host) + cpus * hosts.count(host) <= state.agents[host][0]
                for host in hosts
            )
            fits = fits and not self._outlasts_another_loan(unit)
            self.require("paused-unit-resumes", not fits, f"the CPUs of {unit} are free")

    def _outlasts_another_loan(self, unit):
        """Return whether the idle CPUs may be those of a loan that ends before a short task."""
        hosts = {task.host for task in unit}
        others = [x for x in self.state.tasks.values() if x.host in hosts and x not in unit]
        short = (x for x in others if x.work.is_short)
        ends_s = max((x.started_s + _loan_needed_s(x.work) for x in short), default=0)
        return any(x.loans.until_s < min(ends_s, unit[0].loans.until_s) for x in others)


class ShortWorkStarts(QuietCheck):
    """Short work that can pause others starts within 3 s, and nothing is killed for it."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self.delays_s = [_PROMPT_S, self.start_s]
        # For each task that has a notice, the framework that it is preempted for.
        self._noticed = {}

    def on_revocations(self, revocations):
        tasks = self.state.tasks
        self._noticed = {
            tasks[task_id]: plan.beneficiary
            for plan, _ in revocations
            for task_id in plan.task_ids
            if task_id in tasks
        }

    def on_arrival(self, work):
        if self._pausable_for(work):
            self.reach("short work could pause")

    def on_quiet(self, quiet_s):
        if self.state.now_s - self.state.faulted_s < START_S:
            return
        for work in (each for each in self.state.waiting() if each.is_short):
            units = self._pausable_for(work)
            if units and self._waits_for_victims_of_others(work, units):
                continue
            findings = self.cluster.explain(work) if units else []
            message = f"{work} still waits, but could pause {units}. explain: {findings}"
            self.require("short-work-starts", not units, message)

    def _waits_for_victims_of_others(self, work, units):
        """Return whether the units' agent is changing hands, and the work preempts nothing."""
        hosts = {task.host for task in tasks_of(units)}
        is_preempting = self.cluster.framework_of(work).framework_id in self._noticed.values()
        return not is_preempting and any(task.host in hosts for task in self._noticed)

    def _pausable_for(self, work):
        """Return units that every reading of the rules lets the work's next unit pause."""
        state, shares = self.state, self.shares
        if not (work.is_short and work.declares_needs) or state.scenario.half_life_s:
            return None
        rivals = rivals_of(state, work)
        # Other work of the same user, or other short work, may be first in line.
        if state.room(work) or any(x.is_short or x.owner == work.owner for x in rivals):
            return None
        units = [x for x in state.units(state.tasks.values()) if self._may_pause(work, x, rivals)]

        def keeps_shares(chosen):
            paused = tasks_of(chosen) | state.paused()
            return victims.keeps_shares(state, shares, work, paused, kinds=(0,))

        def is_enough(chosen):
            return state.room(work, lent=tasks_of(chosen), rivals=rivals) > 0

        return victims.search(state, work, 1, units, keeps_shares, is_enough=is_enough)

    def _would_delay(self, work, host, rival):
        """Return whether a borrower on a host could delay a start that time limits guarantee."""
        state = self.state
        start_s = certain_start_s(state, rival)
        if start_s > state.now_s + 1.25 * (work.job.limit_s + 10):
            return False
        ended = {task for task in state.tasks.values() if task.deadline_s <= start_s}
        return not state.room(rival, ended, headroom=False, booked={host: work.size})

    def _may_pause(self, work, unit, rivals):
        state, victim, task = self.state, unit[0].work, unit[0]
        if state.scenario.plan or victim.size[2]:
            return False
        if not victim.job.pausable or _is_ending(victim, task):
            return False
        # A task that is being preempted for other work will never lend.
        own_id = getattr(self.cluster.framework_of(work), "framework_id", "")
        if self._noticed.get(task, own_id) != own_id:
            return False
        if victim.owner == work.owner and victim.job.priority >= work.job.priority:
            return False
        needed_s = _loan_needed_s(work) + START_S
        if task.is_paused or _lent_in_last_hour_s(task, state.now_s - 60) + needed_s > _BOUND_S:
            return False
        # A pause postpones the end of a limited task, on which a booking or a window may count.
        if task.deadline_s < math.inf and (rivals or state.windows()):
            return False
        if any(window.role or window.start_s < state.now_s + 900 for window in state.windows()):
            return False
        if any(self._would_delay(work, each.host, rival) for each in unit for rival in rivals):
            return False
        return victims.is_lowest_batch(victim, state) and all(
            victims.units_within(state, work, node, self.shares.low(node))
            for node in victims.branch(work.owner, victim.owner)
        )
