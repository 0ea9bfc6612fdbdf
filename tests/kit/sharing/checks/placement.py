"""Checks of where tasks run: racks, GPU agents and owned hosts."""

import math

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.waits import START_S, QuietCheck


def _is_alone(state, work):
    """Return whether only the work itself decides where it starts."""
    others = (each for each in state.works if each is not work)
    is_contested = any(x.waiting_units or x.last_launch_s > state.now_s - 1 for x in others)
    is_settled = state.ended_s < state.now_s - 1 and state.faulted_s < state.now_s - START_S
    return is_settled and not (is_contested or state.guarantees or state.windows())


class GangsStayTogether(Check):
    """A gang gets one rack if it requires that, or prefers it and a rack has room."""

    def on_launch(self, task):
        state, work = self.state, task.work
        if not work.job.same or len(work.tasks) < work.unit_tasks:
            return
        racks = {state.rack(each.host) for each in work.tasks}
        is_together = len(racks) == 1 and "" not in racks
        message = f"{work.tasks} are in the racks {racks}"
        if work.job.same == "require":
            self.require("gang-has-one-rack", is_together, message)
        elif _is_alone(state, work) and state.room(work, set(work.tasks), in_one_rack=True):
            self.require("gang-prefers-one-rack", is_together, message)


class GpusAreKeptUsable(QuietCheck):
    """GPU tasks are packed, and other tasks use only what the free GPUs of an agent do not keep."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        # By host, when a killed GPU task last exited.
        self._preempted_s = {}

    def on_end(self, task, finished):
        if task.dying and task.work.size[2]:
            self._preempted_s[task.host] = self.state.now_s

    def on_launch(self, task):
        state, work = self.state, task.work
        if not state.agents[task.host][2]:
            return
        if not work.size[2]:
            self.require(
                "gpu-agent-is-permitted", state.may_use_surplus(work), f"{task} needs no GPU"
            )
            has_preempted = self._preempted_s.get(task.host, -math.inf) > state.now_s - START_S
            surplus = self._surplus(task.host, has_preempted)
            self.require("free-gpus-keep-their-part", min(surplus) >= 0, f"{task} leaves {surplus}")
        elif work.job.scheduler == "jobs" and work.job.count == 1 and _is_alone(state, work):
            free = state.free({task})
            fitting = [host for host in state.hosts(work) if sizes.fitting(free[host], work.size)]
            if work.job.limit_s == math.inf and not work.job.gang:
                since = {host: self._busy_since_s(host, task) for host in fitting}
                fitting = [host for host in fitting if since[host] == min(since.values())]
            is_best = task.host in fitting and free[task.host][2] == min(
                free[host][2] for host in fitting
            )
            self.require("gpu-work-is-packed", is_best, f"{task} started in {free}")

    def on_quiet(self, quiet_s):
        state = self.state
        [work, *others] = state.waiting()
        if others or state.guarantees or state.limits or state.windows():
            return
        if state.may_use_surplus(work) and not (work.size[2] or work.job.gang or work.job.hosts):
            for host in (host for host, size in state.agents.items() if size[2]):
                fits = sizes.fitting(self._surplus(host), work.size)
                self.require("gpu-surplus-is-used", not fits, f"{work} fits on h{host}")

    def _busy_since_s(self, host, new):
        tasks = (x for x in self.state.tasks.values() if x.host == host and x is not new)
        unlimited = (x for x in tasks if x.work.size[2] and x.deadline_s == math.inf)
        return min((task.started_s for task in unlimited), default=math.inf)

    def _surplus(self, host, has_preempted=False):
        free = self.state.free(lent=self.state.paused())[host]
        kept = self.state.kept_after_preemption if has_preempted else self.state.kept_for_gpus
        return sizes.minus(free, kept(host, free[2]))


class OwnedHostsAreKept(Check):
    """Other consumers start on an owned host only if its owner lends and they borrow."""

    def on_launch(self, task):
        if task.host in self.state.owners and not task.work.size[2]:
            is_open = task.host in self.state.hosts(task.work)
            self.require("owned-host-is-respected", is_open, f"{task} is on a host of another role")
