"""Checks of how much may run: the size of an agent, a role's limit and the guarantees of others."""

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.sizes import KINDS

# The events of one decision have all reached their agents after this time.
_SETTLE_S = 0.005


class LimitsHold(Check):
    """A role never holds more than its limit, and an agent never runs more than its size."""

    def on_launch(self, task):
        for left in self.state.allowances(task.work):
            self.require("limit-holds", min(left) >= 0, f"{task} leaves {left} of a limit")
        self._require_capacity(task.host)

    def on_resume(self, task, length_s):
        self.cluster.after(_SETTLE_S, lambda: self._require_capacity(task.host))

    def _require_capacity(self, host):
        state = self.state
        if host in state.agents:
            tasks = [each for each in state.tasks.values() if each.host == host]
            lent = sum(each.work.size[0] for each in tasks if _lends(each))
            used = sizes.minus(sizes.total(each.work.size for each in tasks), (lent, 0, 0))
            is_within = not any(sizes.excess(used, state.agents[host]))
            self.require("agent-is-not-overdrawn", is_within, f"h{host} runs {used}")


def _lends(task):
    # A kill resumes a task, but only so that it can handle its signal.
    return task.is_paused or (task.paused_s and task.is_ending)


class GuaranteesAreKept(Check):
    """Work that is not preemptible leaves room for the guarantees of all other roles.

    The check ends when an agent is lost or a reservation is booked, because either can take the
    room. Under a plan, it covers preemptible work too, and applies if no consumer lends.

    A lending task gets its CPUs back even from that room. Later work may not widen the gap.
    """

    def __init__(self, cluster):
        super().__init__(cluster)
        self._gap_cpus = 0

    def on_resume(self, task, length_s):
        free, kept = self._room(self.state.guarantees)
        missing = min(sizes.excess(kept, free)[0], self._gap_cpus + task.work.size[0])
        self._gap_cpus = max(self._gap_cpus, missing)

    def on_launch(self, task):
        state, work, scenario = self.state, task.work, self.state.scenario
        is_intact = len(state.agents) == len(scenario.agents) and not scenario.windows
        if not (state.guarantees and is_intact) or any(role.lend for role in scenario.roles):
            return
        if work.job.preemptible and not scenario.plan:
            return
        free, kept = self._room([role for role in state.guarantees if not work.is_under(role)])
        allowed = sizes.plus(free, (self._gap_cpus, 0, 0))
        is_kept = all(allowed[k] >= kept[k] for k in KINDS if work.size[k])
        self.require("guarantee-is-kept", is_kept, f"{task} leaves {free} for {kept}")

    def _room(self, roles):
        """Return what is free or yields at once, and what the roles' guarantees leave unused."""
        state, has_plan = self.state, self.state.scenario.plan
        yielding = {x for x in state.tasks.values() if x.work.job.preemptible and not has_plan}
        unused = (sizes.excess(state.guarantees[x], state.usage(x, yielding)) for x in roles)
        return sizes.total(state.free(yielding | state.paused()).values()), sizes.total(unused)
