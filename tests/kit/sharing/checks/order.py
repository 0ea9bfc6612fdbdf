"""Checks of the order in which work without time limits starts."""

import math

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.waits import START_S, QuietCheck, earliest_start_s, expected_end_s

# In a larger cluster, the master compares only a sample of the agents.
_MAX_AGENTS = 64


def _is_plain(state):
    """Return whether all users are equal, and no policy or fault affects the order."""
    scenario = state.scenario
    has_policy = scenario.roles or scenario.plan or scenario.windows or scenario.half_life_s
    is_flat = len({job.role for job in scenario.jobs}) == 1
    return is_flat and not has_policy and state.faulted_s < state.now_s - 2 * START_S


class LowestShareGoesFirst(Check):
    """A freed GPU goes to the waiting user with the lowest dominant share."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self._ended = []

    def on_end(self, task, finished):
        self._ended.append((self.state.now_s, task.work))

    def on_launch(self, task):
        state, work = self.state, task.work
        if work.unit_size[2] != 1 or not _is_plain(state) or task.deadline_s < math.inf:
            return
        # Larger work may hold a booking, behind which the order of that time still applies.
        if any(each.unit_size[2] != 1 for each in state.waiting()):
            return
        share = state.dominant_share(state.usage(work.owner, {task}))
        for other in state.waiting():
            is_settled = other.waiting_since_s < state.now_s - START_S
            is_equal = other.size == work.size and task.host in state.hosts(other)
            if is_settled and is_equal and other.owner != work.owner and other.declares_needs:
                held = self._most_held(other.owner)
                self.cluster.after(2, lambda x=other, y=held: self._look(x, y >= share, task))

    def _most_held(self, owner):
        """Return an owner's share before the latest exits, when the master chose who is next."""
        state = self.state
        recent = (x for at_s, x in self._ended if at_s > state.now_s - START_S and x.owner == owner)
        return state.dominant_share(sizes.total([state.usage(owner), *(x.size for x in recent)]))

    def _look(self, other, holds_more, task):
        own = (each for each in self.state.works if each.owner == other.owner)
        has_started = any(each.last_launch_s >= task.started_s - 1 for each in own)
        self.require("lowest-share-goes-first", holds_more or has_started, f"{task} passed {other}")


class FirstJobIsNotOvertaken(QuietCheck):
    """Once a multi-GPU task waits alone, no later task takes the GPUs that it expects first."""

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        self._first = None
        self._preempted_s = -math.inf

    def on_quiet(self, quiet_s):
        state = self.state
        [work, *others] = state.waiting()
        is_wide = work.size[2] > 1 and not work.job.gang and work.declares_needs
        has_smaller = any(0 < x.work.size[2] < work.size[2] for x in state.tasks.values())
        if is_wide and has_smaller and not others and len(state.agents) <= _MAX_AGENTS:
            self._first = work

    def on_fault(self):
        self._first = None

    def on_kill(self, task):
        self._preempted_s = self.state.now_s

    def on_launch(self, task):
        state, first = self.state, self._first
        if first is None or first.owner == task.work.owner or not _is_plain(state):
            self._first = None
            return
        has_limits = any(each.deadline_s < math.inf for each in state.tasks.values())
        is_smaller = 0 < task.work.size[2] < first.size[2]
        if is_smaller and not has_limits and self._preempted_s < state.now_s - START_S:
            before_s = earliest_start_s(state, first, expected_end_s)
            after_s = earliest_start_s(
                state, first, lambda x: math.inf if x is task else expected_end_s(x)
            )
            # A booking does not give up its GPUs for less than half of its wait so far.
            before_s = max(before_s, 1.5 * state.now_s - first.waiting_since_s / 2)
            message = f"{task} delays {first} from {before_s:.0f} s to {after_s:.0f} s"
            self.require("first-job-is-not-overtaken", after_s <= before_s + START_S, message)
