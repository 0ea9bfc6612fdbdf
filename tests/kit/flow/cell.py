"""A small simulated cell with shortcuts for tests of the flow scheduler's core."""

from collections import Counter

from bench.flow.cell import SimulatedCell
from frameworks.flow.core.explain import explain
from frameworks.flow.core.jobs import parse_job
from frameworks.flow.core.views import job_view
from frameworks.flow.solvers import from_scratch
from mesos_py.resources import Resources


class Cell(SimulatedCell):
    """Agents are given as `a="cpus:2"`. Those whose names start alike share a rack."""

    def __init__(self, policy, solve=from_scratch.solve, **agents):
        super().__init__(policy)
        self.now_s = 1000.0
        self.networks = []
        self._solve = solve
        for host, resources in agents.items():
            self.add(host, resources)

    def add(self, host, resources):
        mem = "" if "mem:" in resources else ";mem:100000"
        self.add_agent(host, host[0], Resources.parse(resources + mem))

    def solve(self, network, key):
        self.networks.append(network)
        return self._solve(network, key)

    def submit(self, name, /, **fields):
        return self.queue.submit(name, parse_job({"command": "true", **fields}), self.now_s)

    def round(self):
        return self.step(self.now_s, self.solve)

    def settle(self, after_s=0.0):
        """Let time pass, then run rounds until one changes nothing."""
        self.now_s += after_s
        for _ in range(100):
            before = set(self.running)
            self.round()
            if set(self.running) == before and not self._results:
                return
        raise AssertionError("the placement keeps changing")

    def places(self):
        """Return the host of each running task, by its name."""
        return {self.queue.launched[each].name: host for each, (host, _) in self.running.items()}

    def counts(self, job=""):
        return dict(Counter(host for name, host in self.places().items() if name.startswith(job)))

    def state(self, job):
        return job_view(self.queue.planner.tasks, job)

    def explain(self, job, index=0):
        return explain(self.queue.planner, job.tasks[index], self.now_s)


def reads(size, *hosts):
    return [{"hosts": list(hosts), "size": size}]
