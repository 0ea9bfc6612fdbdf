"""Random jobs, exits and agent changes on the whole core."""

import random
from dataclasses import replace

import numpy as np
import pytest

from frameworks.flow.core import machines, rounds
from frameworks.flow.core.arrays import ints
from frameworks.flow.core.network import Slots
from frameworks.flow.core.policies.network import NetworkAware
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.core.policies.spread import Spread
from frameworks.flow.core.slots import rising_slots
from frameworks.flow.solvers import from_scratch, incremental
from mesos_py import TASK_FAILED, TASK_FINISHED
from mesos_py.resources.overlap import without
from tests.kit.flow.cell import Cell
from tests.kit.flow.networks import RandomCell, lower_bound
from tests.kit.seeds import seeds

pytestmark = pytest.mark.long
HOSTS = [f"{rack}{number}" for rack in "abc" for number in range(3)]


class PreemptingSpread(Spread):
    preempts = True


class CheckedSolver:
    def __init__(self):
        self.prices = {}

    def __call__(self, network, key):
        solution = incremental.solve(network, self.prices.get(key, ints()))
        self.prices[key] = solution.prices
        assert solution.cost == from_scratch.solve(network).cost
        assert solution.cost == lower_bound(network, solution.prices)
        return solution


def random_job(rng, policy, shapes):
    cpus, mem = rng.choice(shapes)
    job = {"cpus": cpus, "mem": mem, "priority": rng.choice([0, 0, 1, 5]), "retries": 1}
    job |= {"restartable": rng.random() < 0.7, "instances": rng.randint(1, 6)}
    if rng.random() < 0.2:
        job["hosts"] = rng.sample(HOSTS, 3)
    if "inputs" in policy.uses and rng.random() < 0.7:
        job["tasks"] = [
            {"inputs": [{"hosts": rng.sample(HOSTS, 2), "size": rng.choice([1, 1024, 90_000])}]}
            for _ in range(job["instances"])
        ]
    return job


def change(cell, rng, shapes):
    kind, policy = rng.randrange(10), cell.queue.planner.policy
    if kind < 3:
        cell.submit(f"job-{len(cell.queue.jobs)}", **random_job(rng, policy, shapes))
    elif kind < 7 and cell.running:
        cell.end(rng.choice(list(cell.running)), rng.choice([TASK_FINISHED, TASK_FAILED]))
    elif kind == 7 and cell.queue.jobs:
        cell.queue.kill(rng.choice(list(cell.queue.jobs.values())))
    elif (host := rng.choice(HOSTS)) not in cell.agents:
        cell.add(host, f"cpus:{rng.randint(1, 6)};mem:{rng.choice([512, 2048])}")
    elif kind == 8:
        cell.remove_agent(host)


def assert_stable(cell):
    """Assert that no waiting task fits, even by preempting, except on held or avoided agents."""
    queue, planner = cell.queue, cell.queue.planner
    hold = planner.holds.current
    for job in queue.jobs.values():
        if not cell.state(job)["waiting"]:
            continue
        table = planner.tasks
        waiting = [t for t in job.tasks if t.code is None and t.task_id not in queue.launched]
        for host, agent in cell.agents.items():
            if all(task.attempt and host in table.avoided.get(task.row, ()) for task in waiting):
                continue
            room = agent.free
            for task_id, (where, resources) in cell.running.items():
                other = queue.launched[task_id].job.spec
                lower = other.restartable and other.priority < job.spec.priority
                if where == host and lower and queue.planner.policy.preempts:
                    room += resources
            if hold is not None and planner.machines.labels[hold.node] == host:
                holder = planner.tasks.demands[hold.row].job
                assert holder is not job.spec or not room.contains(holder.needs)
                if holder.priority >= job.spec.priority:
                    room = without(agent.free, holder.needs)
            if host in (job.spec.hosts or HOSTS):
                assert not room.contains(job.spec.needs), (job.id, host)


@pytest.mark.parametrize("policy", [Quincy, Spread, NetworkAware, PreemptingSpread])
@pytest.mark.parametrize("shapes", [[(1, 128)], [(1, 128), (2, 128), (0.5, 500), (3, 900)]])
@pytest.mark.extended_except("shapes1-Spread", "shapes0-Quincy", "shapes1-Net", "shapes1-Pre")
def test_flow_scheduler_placements_always_fit_and_no_task_waits_needlessly(
    monkeypatch, policy, shapes
):
    monkeypatch.setattr(machines, "_MIN_REMOVED", -3)
    for seed in seeds(12):
        rng = random.Random(seed)
        cell = Cell(policy(), CheckedSolver(), **dict.fromkeys(HOSTS[::2], "cpus:4;mem:1024"))
        for step in range(20):
            for _ in range(rng.randint(1, 4)):
                change(cell, rng, shapes)
            cell.now_s += rng.choice([0, 0.1, 5])
            cell.round()
            if step % 5 == 4:
                # Longer than any backoff or hold.
                cell.settle()
                cell.settle(40)
                assert_stable(cell)
                assert set(cell.running) == set(cell.queue.launched)
                for job in cell.queue.jobs.values():
                    assert cell.explain(job)["reasons"]
        assert cell.rejected == 0, seed
        for job in cell.queue.jobs.values():
            assert job.spec.restartable or all(task.launches <= 1 for task in job.tasks), seed
            cell.queue.kill(job)
        cell.settle()
        assert not cell.running
        assert not len(cell.queue.planner.tasks)
        assert all(job.exit_code is not None for job in cell.queue.jobs.values())


def test_flow_scheduler_skips_the_solver_only_if_the_placement_is_already_optimal(monkeypatch):
    is_settled, skipped = rounds.Round._is_settled, []

    def solve_anyway(self, *args):
        skipped.append(is_settled(self, *args))
        return False

    def solve(network, key):
        solution = from_scratch.solve(network)
        at_home = ints(network.supply) @ network.home_cost
        assert key is None or not skipped[-1] or solution.cost == at_home
        return solution

    monkeypatch.setattr(rounds.Round, "_is_settled", solve_anyway)
    for seed in range(15):
        rng, cell = random.Random(seed), Cell(Quincy(), solve, a0="cpus:3", b1="cpus:2")
        for _ in range(30):
            change(cell, rng, [(1, 128), (2, 128)])
            cell.now_s += rng.choice([0, 50])
            cell.round()
    assert skipped.count(True) > 100


def test_pruning_expensive_slots_from_the_flow_network_keeps_the_optimal_cost():
    dropped = 0
    for seed in range(150):
        cell = RandomCell(seed)
        del cell.rows[3:]
        network, rng = cell.network(), cell.rng
        fit = np.zeros(len(network.parent), np.int64)
        fit[list(cell.slots)] = rng.integers(0, 9, len(cell.slots))
        first, step = rng.integers(0, min(cell.top, 1000) + 1, (2, len(fit)))
        units = [(m, 1, first[m] + k * step[m]) for m in range(len(fit)) for k in range(fit[m])]
        full = Slots(*ints(units).reshape(-1, 3).T)
        kept = rising_slots(fit, first, step, int(network.supply.sum()), rounds._preferred(network))
        costs = [from_scratch.solve(replace(network, slots=each)).cost for each in (full, kept)]
        assert costs[0] == costs[1], seed
        dropped += full.capacity.sum() - kept.capacity.sum()
    assert dropped > 500


@pytest.mark.extended
def test_omitting_long_running_tasks_from_the_flow_network_keeps_the_optimum():
    smaller = moves = 0
    for seed in range(25):
        rng, cell = random.Random(seed), Cell(Quincy(), **dict.fromkeys(HOSTS, "cpus:2"))
        planner = cell.queue.planner
        for number in range(30):
            if len(cell.running) > rng.randint(12, 18):
                cell.end(rng.choice(list(cell.running)))
            inputs = [{"hosts": [rng.choice(HOSTS[:4])], "size": rng.randint(1, 9000)}]
            cell.submit(f"job-{number}", restartable=True, inputs=inputs)
            cell.now_s += rng.choice([0, 2, 6])
            cell.deliver(cell.now_s)
            planner.update(cell.view(), cell.now_s)
            found = []
            for reduce in (True, False):
                planner.decide(cell.now_s, cell.solve, reduce=reduce)
                network = cell.networks[-1]
                at_home = ints(network.supply) @ network.home_cost
                found.append((len(network.supply), at_home - from_scratch.solve(network).cost))
            assert found[0][1] == found[1][1], seed
            smaller += found[0][0] < found[1][0]
            cell.round()
        moves += cell.queue.migrations
    assert smaller > 200
    assert moves > 50
