"""Checks of advance reservations and maintenance."""

import math
from functools import partial

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import START_S, Check, QuietCheck

_PUNCTUAL_S = 5


def _excludes(window, task):
    job = task.work.job
    return not (window.admits(job.role) or (window.role and job.preemptible))


class WindowsAreRespected(Check):
    """No task starts into a window of others, and no pause pushes a task into one.

    Preemptible work may use a reservation, because it yields at once.
    """

    def on_launch(self, task):
        for window in self._windows_on(task):
            if task.deadline_s <= window.start_s:
                self.reach("backfill before a window")
            if self.state.keeps_away(window, task.work):
                self._require_room("window-is-respected", window, task)

    def on_resume(self, task, length_s):
        for window in self._windows_on(task):
            is_pushed = task.deadline_s - length_s <= window.start_s < task.deadline_s - 0.01
            if window.announced_s < self.state.now_s - length_s:
                self.reach("pause-respects-window")
                if is_pushed and not task.dying:
                    self._require_room("pause-respects-window", window, task)

    def _windows_on(self, task):
        # A launch may already be on its way when the operator books the agent.
        known = (x for x in self.state.windows() if x.announced_s < self.state.now_s - 0.01)
        return [x for x in known if task.host in x.hosts and _excludes(x, task)]

    def _require_room(self, rule, window, task):
        state = self.state
        staying = [
            each.work.size
            for each in state.tasks.values()
            if each.host == task.host and _excludes(window, each)
            if each is task or (each.deadline_s > window.start_s and not each.dying)
        ]
        left = sizes.minus(state.agents[task.host], state.booked(window, task.host))
        holds = not any(sizes.excess(sizes.total(staying), left))
        self.require(rule, holds, f"{task} reaches into {window}")


class ReservationsStart(QuietCheck):
    """A role's waiting work gets its reservation within 5 s of the start, or 20 s if it is late."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self._ended_s = {}
        for window in self.state.scenario.windows:
            if window.role:
                delay_s = window.start_s + _PUNCTUAL_S
                cluster.after(delay_s, partial(self._require_start, window, window.start_s))

    def on_end(self, task, finished):
        self._ended_s[task.work] = self.state.now_s

    def on_quiet(self):
        since_s = self.state.now_s - self.quiet_s
        for window in self.state.windows():
            if window.role and window.start_s <= since_s:
                self._require_start(window, self.state.now_s)

    def _require_start(self, window, due_s):
        state = self.state
        if state.faulted_s > due_s - START_S or window not in state.windows():
            return
        own = [x for x in state.works if window.admits(x.job.role) and x.declares_needs]
        waiting = [x for x in own if x.waiting_units]
        if any(work.job.start_s < due_s for work in own):
            self.reach("reservation-starts")
        # Until a moment ago, the role's own tasks may have been in the way.
        if any(self._ended_s.get(work, -math.inf) > due_s - START_S + 1 for work in own):
            return
        # The role's other work may be first in line, so each of its waiting units has to fit.
        if not waiting or not all(self._fits(window, work) for work in waiting):
            return
        for work in (x for x in waiting if x.waiting_since_s < due_s - START_S + 1):
            message = f"{work} waits in {window}. explain: {self.cluster.explain(work)}"
            self.require("reservation-starts", False, message)

    def _fits(self, window, work):
        state, count = self.state, 0
        for host in state.open_hosts(work) & set(window.hosts):
            tasks = (x for x in state.tasks.values() if x.host == host)
            held = sizes.total(x.work.size for x in tasks if window.admits(x.work.job.role))
            count += sizes.fitting(sizes.minus(state.booked(window, host), held), work.size)
        allowed = min(
            (sizes.fitting(x, work.size) for x in state.allowances(work)), default=math.inf
        )
        return min(count, allowed) >= work.unit_tasks
