"""The hooks through which a check follows a run."""

from tests.kit.sharing.state import Violation


class Check:
    """An observer of the state. It raises `Violation` when the master breaks a rule."""

    def __init__(self, cluster, shares):
        self.cluster, self.state, self.shares = cluster, cluster.state, shares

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

    def on_fault(self):
        """Handle a failover or the loss of an agent."""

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
