"""Benchmark of `true` tasks per second on one agent, using the SDK and `mesos-py run`."""

from __future__ import annotations

import asyncio
import itertools
import os
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import psutil

from bench import run_command
from bench.processes import BenchFailed, cpu_seconds, processes
from bench.report import Result, Row
from bench.stats import Spread
from mesos_py.builders.tasks import command_task
from mesos_py.model.task_states import TASK_FINISHED, is_terminal
from mesos_py.resources import Resources
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import FrameworkInfo, Offer, TaskStatus

ARGV: Final = ["/bin/true"]
# Maximum number of concurrent tasks.
SLOTS: Final = 200
CPUS: Final = 0.01
NEED: Final = Resources.of(cpus=CPUS, mem=32)
AGENT: Final = f"cpus:{SLOTS * CPUS:g};mem:{SLOTS * 32}"
TIMEOUT_S: Final = 900.0


@dataclass
class Run:
    tasks: int
    seconds: float
    # CPU seconds by process.
    cpu_s: dict[str, float]
    # Baselines: rate and CPU per process of a posix_spawn loop, and rate of a subprocess loop.
    floor: float
    floor_cpu_s: float
    with_subprocess: float


def run(quick: bool) -> Result:
    runs, tasks, baseline_count = (2, 50, 50) if quick else (5, 2000, 1000)
    with processes() as running:
        master, address = running.daemon("master")
        flags = ["--master", address, "--resources", AGENT, "--tasks-on-exit=end"]
        agent, _ = running.daemon("agent", *flags)
        wardens = [child.pid for child in psutil.Process(agent.pid).children()]
        pids = {
            "master": [master.pid],
            "agent": [agent.pid],
            "warden": wardens,
            "scheduler": [os.getpid()],
        }
        results = asyncio.run(measure(address, pids, runs, tasks, baseline_count))
        # Alternate, so that both see the same state of the agent's work directory.
        rounds = []
        for _ in range(1 if quick else 3):
            small, large = (tasks // 2, tasks) if quick else (1000, 10_000)
            sdk_rate = asyncio.run(sdk_rate_of(address, large))
            samples = [run_command.measure(address, count, CPUS) for count in (small, large)]
            rounds.append(run_command.Round(sdk_rate, *samples))
    output = result(results)
    run_command.add_to(output, rounds)
    return output


async def sdk_rate_of(master: str, tasks: int) -> float:
    """Run tasks in a new framework and return the tasks per second."""
    framework = FrameworkInfo(name="bench-throughput")
    async with (
        SchedulerClient(framework, master, connect_timeout_s=10) as client,
        asyncio.timeout(TIMEOUT_S),
    ):
        return tasks / await SaturatingScheduler(client).run_all(tasks)


async def measure(
    master: str, pids: dict[str, list[int]], runs: int, tasks: int, baseline_count: int
) -> list[Run]:
    framework = FrameworkInfo(name="bench-throughput")
    results = []
    async with (
        SchedulerClient(framework, master, connect_timeout_s=10) as client,
        asyncio.timeout(TIMEOUT_S),
    ):
        scheduler = SaturatingScheduler(client)
        await scheduler.run_all(tasks // 5)  # warm-up
        for _ in range(runs):
            floor, floor_cpu_s = loop_of_posix_spawn(baseline_count)
            compared = loop_of_subprocess(baseline_count // 5)
            before = {name: cpu_seconds(of) for name, of in pids.items()}
            seconds = await scheduler.run_all(tasks)
            used = {name: cpu_seconds(of) - before[name] for name, of in pids.items()}
            results.append(Run(tasks, seconds, used, floor, floor_cpu_s, compared))
    return results


def loop_of_posix_spawn(count: int) -> tuple[float, float]:
    """Spawn processes in a loop; return the rate and the total CPU seconds per process."""
    before = os.times()
    start_s = time.perf_counter()
    for _ in range(count):
        os.waitpid(os.posix_spawn(ARGV[0], ARGV, os.environ), 0)
    seconds = time.perf_counter() - start_s
    used = sum(os.times()[:4]) - sum(before[:4])
    return count / seconds, used / count


def loop_of_subprocess(count: int) -> float:
    start_s = time.perf_counter()
    for _ in range(count):
        subprocess.run(ARGV, check=True)
    return count / (time.perf_counter() - start_s)


class SaturatingScheduler:
    """A scheduler that keeps the agent full."""

    def __init__(self, client: SchedulerClient) -> None:
        self._client = client
        self._events = aiter(client)
        self._numbers = itertools.count(1)
        self._offers: list[Offer] = []

    async def run_all(self, tasks: int) -> float:
        """Run `tasks` tasks and return the seconds from the first accept to the last finish."""
        waiting = [f"task-{next(self._numbers)}" for _ in range(tasks)]
        left = tasks
        start_s = 0.0
        while True:
            if self._offers and waiting:
                start_s = start_s or time.perf_counter()
                self._place(waiting)
            event = await anext(self._events)
            if event.type == Event.OFFERS:
                self._offers.extend(event.offers.offers)
            elif event.type == Event.RESCIND:
                gone = event.rescind.offer_id.value
                self._offers = [offer for offer in self._offers if offer.id.value != gone]
            elif event.type == Event.UPDATE and is_terminal(event.update.status.state):
                status = event.update.status
                if status.reason == TaskStatus.REASON_INVALID_OFFERS:
                    # The offer was rescinded, for example during a stall.
                    waiting.append(f"task-{next(self._numbers)}")
                    continue
                if status.state != TASK_FINISHED:
                    raise BenchFailed(f"a task ended with {status}")
                left -= 1
                if not left:
                    return time.perf_counter() - start_s

    def _place(self, waiting: list[str]) -> None:
        """Fill the held offers with tasks, removing them from `waiting`."""
        for offer in self._offers:
            amount = sum(item.scalar.value for item in offer.resources if item.name == "cpus")
            names = [waiting.pop() for _ in range(min(len(waiting), round(amount / CPUS)))]
            tasks = [command_task("bench", name, offer, ARGV, resources=NEED) for name in names]
            self._client.launch_tasks(offer, tasks)
        self._offers = []


def result(results: list[Run]) -> Result:
    rate = Spread.of([one.tasks / one.seconds for one in results])
    floor = Spread.of([one.floor for one in results])
    compared = Spread.of([one.with_subprocess for one in results])
    ratio = Spread.of([one.tasks / one.seconds / one.floor for one in results])
    return Result(
        name="throughput",
        title="throughput: tasks of `true` through one agent",
        rows=[
            Row("tasks", rate, "1/s", digits=0),
            Row("plain loop of posix_spawn and wait", floor, "1/s", floor=True, digits=0),
            Row("for comparison: loop of subprocess.run", compared, "1/s", digits=0),
            Row("fraction of the baseline", ratio, "", digits=2),
            *cpu_rows(results),
        ],
        aim="at least a third of the baseline",
        reached=f"{ratio.median:.2f} of the baseline",
        met=ratio.median >= 1 / 3,
        parameters={"tasks_per_run": results[0].tasks, "in_flight": SLOTS, "command": ARGV},
        details={"runs": [vars(one) for one in results]},
    )


def cpu_rows(results: list[Run]) -> Iterator[Row]:
    for name in results[0].cpu_s:
        per_task = Spread.of([one.cpu_s[name] / one.tasks * 1e6 for one in results])
        note = "excluding child processes" if name == "warden" else ""
        yield Row(f"CPU per task, {name}", per_task, "µs", digits=0, note=note)
    direct = Spread.of([one.floor_cpu_s * 1e6 for one in results])
    note = "including child processes"
    yield Row("CPU per process, plain loop", direct, "µs", floor=True, digits=0, note=note)
