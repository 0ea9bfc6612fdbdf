"""Checks of a whole run: limits hold, finite jobs finish, and usage follows the shares."""

from collections import Counter

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.checks.victims import branch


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
            if not work.wanted or state.room(work, ending):
                message = f"{work} has {work.wanted} tasks left: {self.cluster.explain(work)}"
                self.require("finite-job-finishes", not work.wanted, message)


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
