"""Figures 15 and 19: the quality of placements."""

from __future__ import annotations

import itertools
import random
import statistics
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, Final, Protocol

from bench.flow.driver import Driver
from bench.flow.figures.bandwidth import (
    LINK_MBPS,
    Arrival,
    Link,
    make_arrivals,
    make_links,
)
from bench.flow.figures.baselines import RULES, Rule
from bench.flow.figures.latency import placement_latency, quantiles
from bench.flow.figures.scale import Scale
from bench.flow.workload import SLOTS, Workload, host_of
from bench.report import step
from frameworks.flow.core.jobs import Input, JobSpec
from frameworks.flow.core.network import Solve
from frameworks.flow.core.policies.base import Policy
from frameworks.flow.core.policies.network import NetworkAware
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.core.policies.spread import Spread
from mesos_py.resources import Resources

THRESHOLDS: Final = (14, 8, 2)
BLOCKS: Final = (2, 20)
# High enough that the threshold decides which arcs exist.
MAX_MACHINES: Final = 50
MAX_RACKS: Final = 20
LOCALITY_LOAD: Final = 0.9

# Utilizations in percent. The highest is compared with the paper.
UTILIZATIONS: Final = (30, 60, 80)
# The fraction of tasks left out of the results, because they arrive while the simulated cluster is
# still filling up.
WARM_UP: Final = 0.25
REQUEST_MBPS: Final = 5000.0
TICK_S: Final = 0.1
REPORT_TICKS: Final = 20
_NEEDS: Final = Resources.of(cpus=1, mem=128)


def local_share(placed: Iterable[tuple[Sequence[Input], str]]) -> float:
    """Return the percentage of input bytes that are on their task's host."""
    local = total = 0.0
    for inputs, host in placed:
        total += sum(each.size_mb for each in inputs)
        local += sum(each.size_mb for each in inputs if host in each.hosts)
    return 100 * local / total


@step
def locality(scale: Scale, solve: Solve) -> dict[str, Any]:
    """Measure the data locality of Quincy at each threshold, and that of the baselines."""
    machines, sweep = scale.locality_machines, []

    def filled(policy: Policy) -> Driver:
        driver = Driver(policy, Workload(machines, blocks=BLOCKS), solve)
        driver.fill(LOCALITY_LOAD)
        return driver

    for threshold in THRESHOLDS:
        driver = filled(Quincy(threshold / 100, MAX_MACHINES, MAX_RACKS))
        latency_s = placement_latency(driver, scale.rates[0], scale.stream_s / 2)
        local = local_share(_placed(driver))
        sweep.append({"threshold": threshold, "local": local, "latency_s": latency_s})
    placed = _placed(filled(Spread()))
    baselines = {"spread": local_share(placed)}
    for name, rule in RULES.items():
        tasks, rng, chosen = [0] * machines, random.Random(19), []
        for inputs, _ in placed:
            machine = rule(tasks, rng)
            assert machine is not None
            tasks[machine] += 1
            chosen.append((inputs, host_of(machine)))
        baselines[name] = local_share(chosen)
    # No placement can do better than each task's best machine.
    best = local_share((inputs, _best_host(inputs)) for inputs, _ in placed if inputs)
    return {"machines": machines, "sweep": sweep, "baselines": baselines, "best": best}


def _placed(driver: Driver) -> list[tuple[Sequence[Input], str]]:
    launched = driver.cell.queue.launched
    return [
        (task.job.spec.tasks[task.index].inputs if task.job.spec.tasks else (), task.hostname)
        for task in map(launched.__getitem__, driver.cell.running)
    ]


def _best_host(inputs: Sequence[Input]) -> str:
    held: dict[str, float] = {}
    for each in inputs:
        for host in each.hosts:
            held[host] = held.get(host, 0.0) + each.size_mb
    return max(held, key=held.__getitem__)


class Placer(Protocol):
    """A scheduler in the bandwidth model. Tasks and machines are numbers."""

    def place(self, new: Sequence[int], now_s: float) -> list[tuple[int, int]]:
        """Queue new tasks, and return the tasks that start with their machines."""

    def finish(self, task: int, machine: int) -> None:
        """Free a task's slot."""

    def report(self, machine: int, used_mbps: float) -> None:
        """Receive a link measurement."""


class RulePlacer:
    """A FIFO queue in front of a baseline rule."""

    def __init__(self, rule: Rule, links: Sequence[Link]) -> None:
        self._rule, self._rng = rule, random.Random(19)
        self._tasks = [int(link.has_background) for link in links]
        self._queue: deque[int] = deque()

    def place(self, new: Sequence[int], now_s: float) -> list[tuple[int, int]]:
        self._queue.extend(new)
        started = []
        while self._queue and (machine := self._rule(self._tasks, self._rng)) is not None:
            self._tasks[machine] += 1
            started.append((self._queue.popleft(), machine))
        return started

    def finish(self, task: int, machine: int) -> None:
        self._tasks[machine] -= 1

    def report(self, machine: int, used_mbps: float) -> None:
        pass


class FlowPlacer:
    """The real scheduler core. Each task is a job."""

    def __init__(self, policy: Policy, links: Sequence[Link], solve: Solve) -> None:
        self._driver = Driver(policy, Workload(len(links)), solve)
        request = REQUEST_MBPS if "bandwidth" in policy.uses else 0.0
        self._job = JobSpec("short", "true", _NEEDS, bandwidth_mbps=request)
        self._machines = {host_of(number): number for number in range(len(links))}
        self._waiting: dict[str, int] = {}
        self._task_ids: dict[int, str] = {}
        self._driver.round(
            JobSpec("background", "true", _NEEDS, hosts=(host_of(number),))
            for number, link in enumerate(links)
            if link.has_background
        )

    def place(self, new: Sequence[int], now_s: float) -> list[tuple[int, int]]:
        driver, started = self._driver, []
        if not new and not self._waiting:
            return []
        driver.now_s = now_s
        launched = driver.round([self._job] * len(new)).launched
        for task, job_id in zip(reversed(new), reversed(driver.cell.queue.jobs), strict=False):
            self._waiting[f"{job_id}.0"] = task
        for task_id in launched:
            task = self._waiting.pop(task_id)
            self._task_ids[task] = task_id
            started.append((task, self._machines[driver.cell.running[task_id][0]]))
        return started

    def finish(self, task: int, machine: int) -> None:
        self._driver.cell.end(self._task_ids.pop(task))

    def report(self, machine: int, used_mbps: float) -> None:
        self._driver.cell.report_network(host_of(machine), used_mbps, LINK_MBPS)


def simulate(
    placer: Placer, links: Sequence[Link], arrivals: Sequence[Arrival]
) -> tuple[list[float], list[float]]:
    """Run all tasks to completion. Return the response time and the queueing time of each."""
    response_s, queued_s = [0.0] * len(arrivals), [0.0] * len(arrivals)
    submitted = finished = 0
    for tick in itertools.count():
        now_s, first = tick * TICK_S, submitted
        if finished == len(arrivals):
            break
        for machine, link in enumerate(links):
            # Agents do not report in step.
            if tick == 0 or (tick + machine) % REPORT_TICKS == 0:
                placer.report(machine, link.measure(REPORT_TICKS * TICK_S))
        while submitted < len(arrivals) and arrivals[submitted].at_s <= now_s:
            submitted += 1
        for task, machine in placer.place(range(first, submitted), now_s):
            links[machine].remaining_mbit[task] = arrivals[task].input_mbit
            queued_s[task] = now_s - arrivals[task].at_s
        for machine, link in enumerate(links):
            for task, after_s in link.advance(TICK_S):
                placer.finish(task, machine)
                response_s[task] = now_s + after_s - arrivals[task].at_s
                finished += 1
    return response_s, queued_s


def is_overloaded(links: Sequence[Link], seconds: float) -> bool:
    """Return whether the machines with the least free bandwidth got more work than they can do.

    Tasks pile up on an overloaded machine until its slots are full. The machines therefore count as
    overloaded if more than half of their slots are in use on average.
    """
    most_mbps = max(link.inbound_mbps for link in links)
    task_s = statistics.fmean(link.task_s for link in links if link.inbound_mbps == most_mbps)
    return task_s / seconds > SLOTS / 2


@step
def network(scale: Scale, solve: Solve) -> list[dict[str, Any]]:
    """Return the response time percentiles of each scheduler on the same arrivals."""
    policies = {"network-aware": NetworkAware(), "spread": Spread()}
    results = []
    for utilization in UTILIZATIONS:
        arrivals = make_arrivals(utilization / 100, scale.network_s)
        first = int(WARM_UP * len(arrivals))
        response, queued, overloaded = {}, {}, []
        for name in (*policies, *RULES):
            links = make_links()
            placer: Placer = (
                FlowPlacer(policies[name], links, solve)
                if name in policies
                else RulePlacer(RULES[name], links)
            )
            times = simulate(placer, links, arrivals)
            response[name], queued[name] = (quantiles(each[first:]) for each in times)
            if is_overloaded(links, scale.network_s):
                overloaded.append(name)
        results.append(
            {
                "utilization": utilization,
                "response_s": response,
                "queued_s": queued,
                "overloaded": overloaded,
            }
        )
    return results
