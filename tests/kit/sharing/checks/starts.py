"""Checks of waiting work: what must start, and by when."""

import math
import re
from functools import partial

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import START_S, Check, QuietCheck
from tests.kit.sharing.sizes import NOTHING
from tests.kit.sharing.state import branch

# How soon after a change a user looks at the queue.
_LOOK_S = 2
# An estimated start is near within this time, or within this part of the time waited.
_NEAR_S, _NEAR_PART = 4 * 3600, 1 / 20
_CAUSE = re.compile(
    r"^the next task of |^the \d+ tasks of |none of the .* match|largest agent has|no agent has"
    r"|no single agent|fit only|closed to it|no agent is connected|free GPUs keep half"
)


def _is_other_start_near(cluster, work):
    """Return whether the queue shows another job's start for which resources may be kept."""
    now_s = cluster.state.now_s
    for other, entry in cluster.queue().items():
        if other is not work and entry.start_s is not None:
            near_s = max(_NEAR_S, (now_s - entry.since_s) * _NEAR_PART) + START_S
            is_bounded = all(x.until_s < math.inf or x.cost == 0 for x in entry.waits_for)
            if is_bounded or entry.start_s <= now_s + near_s:
                return True
    return False


class PromisesAreKept(Check):
    """Work starts by the time that the queue has called certain, even across restarts.

    Only something that somebody asked for cancels a promise: more urgent work of the same owner,
    work within a guarantee, a reservation or maintenance. So does the loss of an agent.
    """

    def __init__(self, cluster):
        super().__init__(cluster)
        # The earliest start that was promised for the next unit of each job.
        self._promised_s = {}

    def on_change(self):
        self.cluster.after(_LOOK_S, partial(self._look, self.state.version))

    def _look(self, version):
        state = self.state
        if state.version != version or not state.waiting():
            return
        for work, entry in self.cluster.queue().items():
            if entry.is_certain and entry.start_s < self._promised_s.get(work, math.inf) - 1:
                state.log(f"{work} is promised a start by {entry.start_s:.0f} s")
                self._promised_s[work] = entry.start_s
                delay_s = max(0, entry.start_s - state.now_s) + START_S
                self.cluster.after(delay_s, partial(self._expire, work, entry.start_s))

    def _expire(self, work, start_s):
        for other in self.state.waiting():
            self._cancel_for(other, other.unit_size)
        if self._promised_s.get(work) == start_s:
            message = f"{work} still waits. explain: {self.cluster.explain(work)}"
            self.require("promise-is-kept", False, message)

    def on_launch(self, task):
        if self._promised_s.pop(task.work, None) is not None:
            self.reach("promise-is-kept")
        self._cancel_for(task.work, NOTHING)

    def _cancel_for(self, other, more):
        state = self.state
        is_entitled = state.is_within_guarantee(other, more) or any(
            window.admits(other.job.role) for window in state.windows()
        )
        for work in [each for each in self._promised_s if each is not other]:
            if is_entitled or (other.owner == work.owner and other.turn > work.turn):
                del self._promised_s[work]

    def on_window(self):
        if any(window.announced_s >= self.state.now_s - START_S for window in self.state.windows()):
            self._promised_s.clear()

    def on_fault(self, lost_host):
        if lost_host is not None:
            self._promised_s.clear()
        elif self._promised_s:
            self.reach("restart during a promise")


def must_finish(state):
    """Return the unfinished finite jobs for which the tasks that never end leave room.

    A preemptible job only gets what others leave, so for it every other task counts as endless.
    """
    ending = {x for x in state.tasks.values() if max(x.work.job.run_s) < math.inf}
    return [
        work
        for work in state.works
        if work.job.is_finite and work.wanted
        if state.fits(work, set(work.tasks) if work.job.preemptible else ending)
    ]


class FiniteJobsFinish(Check):
    """All work starts in the end, and so every finite job that has room finishes."""

    def on_finish(self):
        self.reach("finite-job-finishes")
        for work in must_finish(self.state):
            message = f"{work} has {work.wanted} tasks left: {self.cluster.explain(work)}"
            self.require("finite-job-finishes", False, message)


class OwedWorkStarts(QuietCheck):
    """Work within a guarantee starts promptly, and so does work that preemptible work owes room."""

    def on_arrival(self, work):
        if rule := self._claim(work):
            self.reach(rule)

    def on_quiet(self):
        for work in self.state.waiting():
            if rule := self._claim(work):
                self.require(rule, False, f"{work} waits. explain: {self.cluster.explain(work)}")

    def _claim(self, work):
        if work.declares_needs and self._is_guaranteed(work):
            return "guarantee-starts"
        if work.declares_needs and self._is_owed_by_preemptible_work(work):
            return "preemptible-work-yields"
        return ""

    def _is_guaranteed(self, work):
        """Return whether the role's next units are guaranteed, and roles without one hold room."""
        state, owned = self.state, self.state.role(work.role).hosts
        wanted = sizes.total(x.unit_size for x in state.waiting() if x.is_under(work.role))
        if not state.is_within_guarantee(work, wanted):
            return False
        tasks = (x for x in state.tasks.values() if x.work.role not in state.guarantees)
        victims = {x for x in tasks if not x.work.is_under(work.role)}
        if work.job.preemptible:
            # Preemptible work may use another role's reservation, but only while that is idle.
            for window in (x for x in state.windows() if x.start_s <= state.now_s):
                inside = {x for x in victims if x.host in window.hosts}
                victims -= {x for x in inside if window.admits(x.work.job.role)}
        return state.fits(work, {x for x in victims if x.host in owned or not owned})

    def _is_owed_by_preemptible_work(self, work):
        """Return whether a user's first task fits in place of a preemptible task of a richer user.

        "Richer" means that the other side of the share tree would hold no less after the swap.
        Guarantees, plans, windows and past usage change the shares, so they must be absent.
        """
        state, scenario = self.state, self.state.scenario
        if state.guarantees or scenario.plan or scenario.windows or scenario.half_life_s:
            return False
        if work.job.gang or any(state.usage(work.owner)):
            return False
        for task in state.tasks.values():
            victim = task.work
            if not victim.job.preemptible or victim.job.gang or victim.owner == work.owner:
                continue
            mine, theirs = branch(work.owner, victim.owner)[0], branch(victim.owner, work.owner)[0]
            wanted = sizes.total(x.unit_size for x in state.waiting() if x.is_under(mine))
            left = state.weighted_usage(theirs, without={task})
            is_richer = not any(sizes.excess(state.weighted_usage(mine, wanted), left))
            is_room = task.host in state.hosts(work) and sizes.fitting(victim.size, work.size)
            if is_richer and is_room and state.fits(work, {task}):
                return not _is_other_start_near(self.cluster, work)
        return False


class NothingIdles(QuietCheck):
    """Work that fits in free resources starts, unless another job's start is certain or near.

    Preemptible work starts even then.
    """

    def on_quiet(self):
        state = self.state
        self.reach("nothing-idles")
        for work in filter(state.fits, state.waiting()):
            if work.job.preemptible or not _is_other_start_near(self.cluster, work):
                message = f"{work} fits in {state.free()}. explain: {self.cluster.explain(work)}"
                rule = "preemptible-work-uses-idle" if work.job.preemptible else "nothing-idles"
                self.require(rule, False, message)
            self.reach("idle for a near start")


class WaitsAreExplained(QuietCheck):
    """`explain` names a cause for each wait."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self._explained = set()

    def on_quiet(self):
        for work in self.state.waiting():
            # One look for each kind of wait keeps the run fast.
            key = work, bool(work.tasks), self.state.fits(work)
            if work.declares_needs and key not in self._explained:
                self._explained.add(key)
                findings = self.cluster.explain(work)
                is_explained = any(map(_CAUSE.search, findings))
                self.require("wait-is-explained", is_explained, f"{work} waits: {findings}")
