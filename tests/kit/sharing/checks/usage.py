"""Checks of a whole run: limits hold, finite jobs finish, and usage follows the shares."""

from collections import Counter

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.victims import branch
from tests.kit.sharing.checks.waits import rivals_of


class LimitsHold(Check):
    """A role never holds more than its limit."""

    def on_launch(self, task):
        for node, limit in self.state.limits.items():
            if task.work.is_under(node):
                usage = self.state.usage(node)
                message = f"{node} holds {usage}"
                self.require("limit-holds", not any(sizes.excess(usage, limit)), message)


class FiniteJobsFinish(Check):
    """Rule 9: a finite job finishes, unless tasks that never end leave it no room."""

    def on_finish(self):
        state = self.state
        ending = {x for x in state.tasks.values() if max(x.work.job.run_s) < float("inf")}
        for work in (each for each in state.works if each.job.is_finite):
            if not work.wanted or all(
                state.room(work, ending, booked=x) for x in self._bookings(work, ending)
            ):
                message = f"{work} has {work.wanted} tasks left: {self.cluster.explain(work)}"
                self.require("finite-job-finishes", not work.wanted, message)

    def _bookings(self, work, ending):
        """Yield the agents that a booking may keep forever, because it waits for an endless task.

        Only a booking of one agent never lapses.
        """
        yield {}
        state = self.state
        batch = {task for task in state.tasks.values() if not task.work.job.min_ready}
        for rival in (x for x in rivals_of(state, work) if not state.room(x, ending)):
            for host in state.hosts(rival):
                if sizes.fitting(state.free(batch)[host], rival.unit_size):
                    yield {host: sizes.least(state.free(ending)[host], rival.unit_size)}


class UsageFollowsShares(Check):
    """Rules 1 and 2: under constant demand, the average usage is the share, to within a task.

    Attributes:
        average: The average number of CPUs of each node of the share tree, once the run is over.
    """

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        jobs = self.state.scenario.jobs
        # By then, every task that started before the last job arrived has been replaced twice.
        longest_s = max((max(job.run_s) for job in jobs if job.repeats), default=300)
        self._from_s = max(job.start_s for job in jobs) + 2 * longest_s
        self._cpu_s, self.average = Counter(), Counter()

    def on_end(self, task, finished):
        held_s = self.state.now_s - max(self._from_s, task.started_s)
        for node in branch(task.work.owner, ()):
            self._cpu_s[node] += task.work.size[0] * max(0, held_s)

    def on_finish(self):
        state = self.state
        if not state.scenario.steady or state.now_s <= self._from_s:
            return
        for task in state.tasks.values():
            self.on_end(task, finished=False)
        task_cpus = state.works[0].size[0]
        for node in {each for work in state.works for each in branch(work.owner, ())}:
            self.average[node] = self._cpu_s[node] / (state.now_s - self._from_s)
        # A scheduler without needs has constant demand too, although the master cannot know it.
        without_needs = [work for work in state.works if not work.declares_needs]
        for work in without_needs:
            work.declares_needs = True
        rule = "usage-follows-shares" + (" without needs" if without_needs else "")
        for node, average in sorted(self.average.items()):
            low, high = self.shares.low(node)[0], self.shares.high(node)[0]
            message = f"{node} used {average:.2f} CPUs of a share from {low:.2f} to {high:.2f}"
            self.require(
                rule, low - task_cpus - 0.01 <= average <= high + task_cpus + 0.01, message
            )


class PastUsageEvensOut(Check):
    """With a half-life, a newcomer gets more than the user who has had the cluster alone.

    The check applies to two users of one role who both have a backlog of equal tasks. It compares
    them for half of a half-life, once the tasks from before the arrival have ended.
    """

    def __init__(self, cluster, shares):
        super().__init__(cluster, shares)
        scenario, self._cpu_s = self.state.scenario, Counter()
        self._from_s = self._until_s = 0
        if scenario.half_life_s and scenario.steady and len(scenario.jobs) == 2:
            old, new = scenario.jobs
            is_comparable = old.role == new.role and old.user != new.user
            is_greedy = min(old.count, new.count) > sum(x[0] for x in scenario.agents) / old.size[0]
            if (
                is_comparable
                and is_greedy
                and new.start_s >= old.start_s + 2 * scenario.half_life_s
            ):
                self._from_s = new.start_s + max(old.run_s)
                self._until_s = self._from_s + scenario.half_life_s / 2

    def on_end(self, task, finished):
        held_s = min(self._until_s, self.state.now_s) - max(self._from_s, task.started_s)
        self._cpu_s[task.work] += task.work.size[0] * max(0, held_s)

    def on_finish(self):
        if 0 < self._until_s < self.state.now_s:
            old, new = (self._cpu_s[work] for work in self.state.works)
            message = f"the newcomer got {new:.0f} CPU seconds, and the other user {old:.0f}"
            self.require("past-usage-evens-out", new > 1.2 * old, message)
