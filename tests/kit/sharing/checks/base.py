"""The hooks through which a check follows a run."""

from tests.kit.sharing.state import Violation

# The time in which work that is owed resources must start, apart from a plan's own delays.
START_S = 20
# For how long the master keeps agents closed for queued work that it expects back after a restart.
_AWAIT_S = 60


class Check:
    """An observer of the state. It raises `Violation` when the master breaks a rule."""

    def __init__(self, cluster):
        self.cluster, self.state = cluster, cluster.state

    def reach(self, name):
        """Count that a check had something to judge."""
        self.state.reached[name] += 1

    def require(self, rule, holds, message):
        self.reach(rule)
        if not holds:
            raise Violation(rule, message)

    def on_change(self):
        """Handle any change of the tasks, the demand or the agents."""

    def on_arrival(self, work):
        """Handle a new job."""

    def on_fault(self, lost_host):
        """Handle a failover, the restart of a scheduler or the loss of an agent."""

    def on_window(self):
        """Handle a window that was booked, or has closed its agents, started or ended."""

    def on_launch(self, task):
        """Handle a task that has started."""

    def on_revocations(self, revocations):
        """Handle a change of the master's list of (revocation, deadline)."""

    def on_kill(self, task):
        """Handle a kill that has reached the task's agent."""

    def on_pause(self, task):
        """Handle a task that its agent has paused."""

    def on_resume(self, task, length_s):
        """Handle the end of a pause."""

    def on_end(self, task, finished):
        """Handle a task that has released its resources."""

    def on_finish(self):
        """Handle the end of the run."""


class QuietCheck(Check):
    """A check that looks at the cluster once nothing has changed for `quiet_s`."""

    def __init__(self, cluster):
        super().__init__(cluster)
        plan = self.state.scenario.plan
        self.quiet_s = START_S + (plan.delay_s + plan.grace_s if plan else 0)

    def on_change(self):
        state, version = self.state, self.state.version

        def look():
            if state.version == version:
                self.on_quiet()

        recovery_s = max(0, state.faulted_s + _AWAIT_S - state.now_s)
        self.cluster.after(recovery_s + self.quiet_s, look)

    def on_quiet(self):
        raise NotImplementedError
