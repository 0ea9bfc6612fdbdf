"""Time the scheduler's rounds on a simulated cell."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterable
from typing import NamedTuple

from bench.flow.cell import SimulatedCell
from bench.flow.workload import SLOTS, Workload, add_machines, cpus_of
from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.core.network import Network, Solution, Solve
from frameworks.flow.core.policies.base import Policy
from frameworks.flow.core.tasks import STOPPING
from frameworks.flow.solvers import from_scratch
from mesos_py.resources.scalars import MILLI


class Timing(NamedTuple):
    """The duration and the outcome of one scheduling round.

    Attributes:
        total_s: The scheduler's time, from reading updates and new jobs through solving to building
            the commits. The simulated master's time is excluded.
        lost_cpu_s: The CPU seconds of work lost by the tasks that were preempted or migrated.
    """

    total_s: float
    solve_s: float
    launched: list[str]
    preempted: int
    migrated: int
    lost_cpu_s: float


class Driver:
    """A simulated cluster with `SLOTS` slots per machine, its workload and a solver.

    Attributes:
        now_s: The simulated time, which the caller advances.
        solved: The latest round's flow networks, each with the cost of its solution. Empty unless
            the round ran with `keep`.
    """

    def __init__(self, policy: Policy, workload: Workload, solve: Solve) -> None:
        self.cell = SimulatedCell(policy)
        self.workload = workload
        self.now_s = 0.0
        self.solved: list[tuple[Network, int]] = []
        self._solve = solve
        self._solve_s = 0.0
        self._keep = False
        self._numbers = itertools.count(1)
        add_machines(self.cell, workload.machines)

    def fill(self, load: float) -> None:
        """Submit tasks for a fraction of the CPUs, and schedule until no more can start."""
        jobs = self.workload.jobs(round(load * SLOTS * self.workload.machines))
        while self.round(jobs).launched:
            jobs = []

    def churn(self, tasks: int, interval_s: float = 1.0, *, keep: bool = False) -> Timing:
        """Advance the time, finish random tasks, and schedule new tasks for the freed CPUs."""
        self.now_s += interval_s
        cpus = 0.0
        for task_id in self.workload.rng.sample(list(self.cell.running), tasks):
            cpus += cpus_of(self.cell.running[task_id][1])
            self.cell.end(task_id)
        return self.round(self.workload.jobs(cpus), keep=keep)

    def round(self, jobs: Iterable[JobSpec] = (), *, keep: bool = False) -> Timing:
        """Submit jobs and run one round. The n-th job ever submitted has the ID `job-n`.

        If `keep` is set, the round's flow networks are saved in `solved`.
        """
        cell, queue, now_s = self.cell, self.cell.queue, self.now_s
        preemptions, migrations = queue.preemptions, queue.migrations
        self.solved, self._keep, self._solve_s = [], keep, 0.0
        start_s = time.perf_counter()
        cell.deliver(now_s)
        for job in jobs:
            queue.submit(f"job-{next(self._numbers)}", job, now_s)
        transactions = queue.schedule(cell.view(), now_s, self._timed_solve)
        total_s = time.perf_counter() - start_s
        launched = cell.apply(transactions)
        cell.forget_finished()
        moves = queue.preemptions - preemptions, queue.migrations - migrations
        return Timing(total_s, self._solve_s, launched, *moves, self._lost_cpu_s())

    def check(self) -> tuple[float, int]:
        """Solve the saved networks with OR-Tools. Return (seconds, total difference in cost)."""
        start_s = time.perf_counter()
        excess = sum(abs(cost - from_scratch.solve(network).cost) for network, cost in self.solved)
        return time.perf_counter() - start_s, excess

    def used_cpus(self) -> float:
        """Return the CPUs of the running tasks."""
        return sum(SLOTS - cpus_of(agent.free) for agent in self.cell.agents.values())

    def _timed_solve(self, network: Network, key: object) -> Solution:
        start_s = time.perf_counter()
        solution = self._solve(network, key)
        self._solve_s += time.perf_counter() - start_s
        if self._keep:
            self.solved.append((network, solution.cost))
        return solution

    def _lost_cpu_s(self) -> float:
        # A killed task is STOPPING for only one round, so no task is counted twice.
        planner = self.cell.queue.planner
        tasks = planner.tasks
        killed = tasks.state == STOPPING
        cpus = tasks.needs()[tasks.shape[killed], planner.machines.column("cpus")] / MILLI
        return float(cpus @ (self.now_s - tasks.since_s[killed]))
