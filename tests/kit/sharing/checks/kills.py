"""Checks of preemption: every kill has a notice, a cause and a use, and kills come to an end."""

from collections import Counter
from dataclasses import dataclass
from functools import partial

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import START_S, Check
from tests.kit.sharing.sizes import KINDS, NOTHING
from tests.kit.sharing.state import branch

# Tasks that were placed in the same allocation cycle have started after this time.
_SETTLE_S = 0.005
# The default notice, and the time that the master allows for an exit.
_GRACE_S = 5 + 2
# The causes that may take a service below its minimum.
_OVERRIDING = ("reservation", "owned host", "guarantee")


@dataclass
class Notice:
    """A notice of preemption, and what the oracle found when it was given."""

    beneficiary: str
    given_s: float
    deadline_s: float
    claimants: tuple = ()
    cause: str = ""


class KillsAreJustified(Check):
    """A task is killed only after a notice, for waiting work that may preempt it and then starts.

    The cause must hold at the notice or at the kill, and is reported only if the task is killed.
    """

    def __init__(self, cluster):
        super().__init__(cluster)
        self._notices, self._noticed = {}, set()

    def on_revocations(self, revocations):
        state, self._noticed = self.state, set()
        for plan, deadline_s in revocations:
            for task in filter(None, map(state.tasks.get, plan.task_ids)):
                self._noticed.add(task)
                last = self._notices.get(task)
                if not task.dying and not (last and last.deadline_s == deadline_s):
                    state.log(f"{task} gets notice: {plan.reason}")
                    self._notices[task] = Notice(plan.beneficiary, state.now_s, deadline_s)
                    self.cluster.after(_SETTLE_S, partial(self._judge, task))

    def _judge(self, task):
        state, notice = self.state, self._notices[task]
        if task.task_id not in state.tasks:
            return
        gone = self._noticed | {each for each in state.tasks.values() if each.is_ending}
        notice.claimants = tuple(
            work
            for work in state.works
            if work.wanted > sum(x not in gone and not state.must_move(x) for x in work.tasks)
            and getattr(self.cluster.framework_of(work), "framework_id", "") == notice.beneficiary
        )
        [unit] = state.units([task])
        causes = (self._cause(each, unit, gone) for each in notice.claimants)
        notice.cause = next(filter(None, causes), "")

    def _cause(self, claimant, unit, gone):
        """Return the rule that lets the claimant preempt a task or gang, or ""."""
        state, victim, hosts = self.state, unit[0].work, {task.host for task in unit}
        for window in state.windows():
            is_due = state.now_s + _GRACE_S >= window.start_s and hosts & set(window.hosts)
            if is_due and window.admits(claimant.job.role) and not window.admits(victim.job.role):
                return "reservation"
        if not victim.is_under(claimant.role):
            if hosts & set(state.role(claimant.role).hosts):
                return "owned host"
            is_owed = state.is_within_guarantee(claimant, claimant.unit_size, gone)
            if is_owed and any(sizes.excess(state.usage(victim.role), self._protected(victim))):
                return "guarantee"
        if claimant.owner == victim.owner:
            if claimant.job.priority > victim.job.priority:
                return "own priority"
            is_offered = victim.job.preemptible and claimant is not victim
            return "own preemptible work" if is_offered else ""
        if self._holds_more(victim, claimant, gone):
            if victim.job.preemptible:
                return "fair share"
            waited_s = max(0, state.now_s - claimant.waiting_since_s)
            if waited_s >= state.scenario.fair_share_wait_s:
                return "fair-share wait"
        if victim.job.preemptible and unit[0].started_s >= claimant.waiting_since_s:
            return "booking"
        return ""

    def _protected(self, victim):
        """Return the role's guarantee. A plan scales it down if lost agents leave too little."""
        state = self.state
        guarantee = state.guarantees.get(victim.role, NOTHING)
        if not state.scenario.plan:
            return guarantee
        capacity = sizes.total(state.agents.values())
        owned = sizes.total(x for role, x in state.guarantees.items() if len(role) == 1)
        parts = (capacity[k] / owned[k] if owned[k] > capacity[k] else 1 for k in KINDS)
        return tuple(amount * part for amount, part in zip(guarantee, parts, strict=True))

    def _holds_more(self, victim, claimant, gone):
        """Compare the two roles or users at which the owners' paths in the share tree part.

        What a subrole's unused guarantee keeps free uses up its parent's share too. Under a plan,
        a consumer's share comes on top of what it owns.
        """
        state = self.state
        node = branch(victim.owner, claimant.owner)[0]
        kept = sizes.total(
            sizes.excess(guarantee, state.usage(role))
            for role, guarantee in state.guarantees.items()
            if node in branch(role[:-1])
        )
        theirs = state.weighted_usage(node, kept)
        rival = branch(claimant.owner, victim.owner)[0]
        below = sizes.total(x for role, x in state.guarantees.items() if rival in branch(role))
        owned = state.guarantees.get(rival, below) if state.scenario.plan else NOTHING
        mine = state.weighted_usage(rival, sizes.times(owned, -1), gone)
        return any(theirs[k] > mine[k] for k in KINDS if victim.size[k])

    def on_kill(self, task):
        state, notice = self.state, self._notices.get(task)
        state.log(f"{task} is killed at the age of {state.now_s - task.started_s:.0f} s")
        # A scheduler itself stops the rest of a broken gang, and an instance that it has moved.
        if task.is_ending or (state.must_move(task) and not notice):
            return
        self.require("kill-has-notice", notice, f"{task} had no notice")
        if not notice.cause and state.now_s > notice.given_s + _SETTLE_S:
            self._judge(task)
        # A scheduler may kill its task as soon as it has the notice.
        self.cluster.after(2 * _SETTLE_S, partial(self._require_cause, task, notice))
        wait_s = max(0, notice.deadline_s - state.now_s) + START_S
        self.cluster.after(wait_s, partial(self._require_use, task, notice))

    def _require_cause(self, task, notice):
        claimants, victim = notice.claimants, task.work
        self.require("kill-has-cause", notice.cause, f"no rule lets {claimants} preempt {task}")
        self.reach(f"cause: {notice.cause}")
        is_for_batch = not any(each.job.min_ready for each in claimants)
        if victim.job.min_ready and is_for_batch and notice.cause not in _OVERRIDING:
            left = sum(not x.dying or self._is_for_service(x, notice) for x in victim.tasks)
            message = f"{claimants} leaves {victim} {left} instances"
            self.require("service-keeps-min-ready", left >= victim.job.min_ready, message)

    def _is_for_service(self, task, earlier):
        """Return whether another service took the instance, no sooner than the `earlier` notice."""
        notice = self._notices.get(task)
        is_later = notice is not None and notice.given_s >= earlier.given_s
        return is_later and any(each.job.min_ready for each in notice.claimants)

    def _require_use(self, task, notice):
        if self.state.disturbed_s <= notice.given_s:
            is_used = any(each.last_launch_s > notice.given_s for each in notice.claimants)
            self.require("kill-is-used", is_used, f"{task} was killed for {notice.claimants}")


class KillsStop(Check):
    """While the demand is constant, kills never lead back to an earlier placement."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self._placements = {}

    def on_end(self, task, finished):
        if finished:
            self._placements.clear()

    def on_kill(self, task):
        state = self.state
        if any(each.dying for each in state.tasks.values()):
            return
        placement = frozenset(Counter((x.work, x.host) for x in state.tasks.values()).items())
        before_s = self._placements.setdefault((placement, state.disturbed_s), state.now_s)
        message = f"the same tasks ran in the same places before the kill at {before_s:.1f} s"
        self.require("kills-stop", before_s == state.now_s, message)
