"""Checks of CPU loans: who may be paused, for whom, and for how long."""

from tests.kit.sharing.checks.base import Check, QuietCheck
from tests.kit.sharing.cluster import RECOVERY_S

# The events of one decision have all reached their agents after this time.
_SETTLE_S = 0.005
_HOUR_S, _BOUND_S = 3600, 720


class LoansAreBounded(Check):
    """Only tasks that allow it lend, gangs whole, to short work, and for 12 minutes of an hour."""

    def on_pause(self, task):
        job = task.work.job
        is_excluded = job.min_ready or job.size[2] or self.state.scenario.plan
        self.require("pause-is-permitted", job.pausable and not is_excluded, f"{task} may not lend")
        self._require_whole_gang(task.work)

    def on_resume(self, task, length_s):
        self._require_whole_gang(task.work)
        self._require_bound(task)

    def on_finish(self):
        for task in self.state.paused():
            self._require_bound(task)

    def on_fault(self, lost_host):
        if self.state.paused():
            self.reach("fault during a pause")

    def on_launch(self, task):
        state = self.state
        if any(each.host == task.host for each in state.paused()):
            borrowers = {x for x in state.tasks.values() if x.work.is_short and not x.is_paused}
            holds = state.free(borrowers)[task.host][0] >= 0
            self.require("loan-is-short", holds, f"{task} uses lent CPUs")

    def _require_whole_gang(self, work):
        def look():
            if work.tasks and not work.tasks[0].is_ending:
                is_whole = len({each.is_paused for each in work.tasks}) == 1
                self.require("gang-pauses-whole", is_whole, f"only a part of {work} is paused")

        if work.job.gang:
            # After a failover, the members' agents return one by one.
            is_recovering = self.state.now_s - self.state.faulted_s < RECOVERY_S
            self.cluster.after(RECOVERY_S if is_recovering else _SETTLE_S, look)

    def _require_bound(self, task):
        since_s = self.state.now_s - _HOUR_S
        lent_s = task.current_pause_s
        lent_s += sum(max(0, end_s - max(start_s, since_s)) for start_s, end_s in task.spans)
        message = f"{task} lent its CPUs for {lent_s:.0f} s of an hour"
        self.require("pause-is-bounded", lent_s <= _BOUND_S + 0.1, message)


class LoansAreUsed(QuietCheck):
    """A task or gang stays paused only while short work runs on one of its agents."""

    def on_quiet(self):
        state = self.state
        busy = {x.host for x in state.tasks.values() if x.work.is_short and not x.is_paused}
        for unit in state.units(state.paused()):
            is_used = any(task.host in busy for task in unit)
            self.require("pause-is-used", is_used, f"no short work runs beside {unit}")
