"""The check that constant demand is served in proportion to the weights."""

import math
from collections import Counter

from tests.kit.sharing.checks.base import Check
from tests.kit.sharing.state import branch


def divide(capacity, claims):
    """Return the weighted max-min fair part of each (weight, floor, demand)."""

    def parts(level):
        return [min(demand, max(floor, weight * level)) for weight, floor, demand in claims]

    low, high = 0, capacity
    for _ in range(40):
        middle = (low + high) / 2
        low, high = (middle, high) if sum(parts(middle)) < capacity else (low, middle)
    return parts(high)


class UsageFollowsShares(Check):
    """Under constant demand for equal tasks, each role and user gets its share, to within a task.

    A guarantee is a floor of the share. Unused guarantees, a plan's ownership and past usage change
    the shares in other ways, so the check does not apply to them.
    """

    def __init__(self, cluster):
        super().__init__(cluster)
        jobs = self.state.scenario.jobs
        # By then, every task that started before the last job arrived has been replaced twice.
        longest_s = max((max(job.run_s) for job in jobs if job.repeats), default=300)
        self._from_s = max(job.start_s for job in jobs) + 2 * longest_s
        self._cpu_s = Counter()
        self._nodes = sorted({node for work in self.state.works for node in branch(work.owner)})

    def on_end(self, task, finished):
        held_s = self.state.now_s - max(self._from_s, task.started_s)
        for node in branch(task.work.owner):
            self._cpu_s[node] += task.work.size[0] * max(0, held_s)

    def on_finish(self):
        state, scenario = self.state, self.state.scenario
        if not scenario.steady or scenario.half_life_s or state.now_s <= self._from_s:
            return
        if any(scenario.plan or self._demand(x) < self._floor(x) for x in state.guarantees):
            return
        for task in state.tasks.values():
            self.on_end(task, finished=False)
        for node in self._nodes:
            used, share = self._cpu_s[node] / (state.now_s - self._from_s), self._share(node)
            is_fair = abs(used - share) <= state.works[0].size[0] + 0.01
            message = f"{node} used {used:.2f} CPUs of a share of {share:.2f}"
            self.require("usage-follows-shares", is_fair, message)

    def _share(self, node):
        if not node:
            return sum(size[0] for size in self.state.agents.values())
        siblings = self._children(node[:-1])
        claims = [(self.state.role(x).weight, self._floor(x), self._demand(x)) for x in siblings]
        return divide(self._share(node[:-1]), claims)[siblings.index(node)]

    def _children(self, node):
        return [each for each in self._nodes if each[:-1] == node]

    def _floor(self, node):
        return sum(x[0] for role, x in self.state.guarantees.items() if role[: len(node)] == node)

    def _demand(self, node):
        own = sum(work.wanted * work.size[0] for work in self.state.works if work.owner == node)
        wanted = own + sum(map(self._demand, self._children(node)))
        return min(wanted, self.state.limits.get(node, [math.inf])[0])
