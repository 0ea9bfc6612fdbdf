"""Benchmark of `true` tasks per second on one agent, using the SDK and `mesos-py run`."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

import psutil

from bench import run_command
from bench.processes import BenchFailed, Processes, cpu_seconds, processes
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
# The target for tasks per second, as a fraction of the rate of a plain spawn loop.
MIN_RATIO: Final = 0.65
OWN: Final = "this version"


@dataclass
class Cluster:
    """The master's address and the process ids, by program, of one installation."""

    master: str
    pids: dict[str, list[int]]


@dataclass
class Sample:
    rate: float
    # CPU seconds per task, by program.
    cpu_s: dict[str, float]


@dataclass
class Run:
    # One sample for each installation.
    samples: dict[str, Sample]
    # Baselines: rate and CPU per process of a posix_spawn loop, and rate of a subprocess loop.
    floor: float
    floor_cpu_s: float
    with_subprocess: float


def run(quick: bool, masters: Sequence[Path] = ()) -> Result:
    """Alternate between a spawn loop, this version and the `mesos-py` programs in `masters`."""
    runs, tasks, baseline_count = (2, 50, 50) if quick else (5, 2000, 1000)
    with processes() as running:
        commands = {OWN: running.command} | {str(x): [str(x.absolute())] for x in masters}
        clusters = {
            name: start_cluster(running, command, number)
            for number, (name, command) in enumerate(commands.items())
        }
        results = asyncio.run(measure(clusters, runs, tasks, baseline_count))
        address = clusters[OWN].master
        # Alternate, so that both see the same state of the agent's work directory.
        rounds = []
        for _ in range(1 if quick else 2):
            small, large = (tasks // 2, tasks) if quick else (1000, 10_000)
            sdk_rate = asyncio.run(sdk_rate_of(address, large))
            samples = [run_command.measure(address, count, CPUS) for count in (small, large)]
            rounds.append(run_command.Round(sdk_rate, *samples))
    output = result(results, tasks)
    run_command.add_to(output, rounds)
    return output


def start_cluster(running: Processes, command: list[str], number: int) -> Cluster:
    """Start a master and one agent with the given `mesos-py` command."""
    running.command = command
    master, address = running.daemon(f"master-{number}")
    flags = ["--master", address, "--resources", AGENT, "--tasks-on-exit=end"]
    agent, _ = running.daemon(f"agent-{number}", *flags)
    pids = {
        "master": [master.pid],
        "agent": [agent.pid],
        "warden": [child.pid for child in psutil.Process(agent.pid).children()],
        "scheduler": [os.getpid()],
    }
    return Cluster(address, pids)


async def sdk_rate_of(master: str, tasks: int) -> float:
    """Run tasks in a new framework and return the tasks per second."""
    framework = FrameworkInfo(name="bench-throughput")
    async with (
        SchedulerClient(framework, master, connect_timeout_s=10) as client,
        asyncio.timeout(TIMEOUT_S),
    ):
        return tasks / await SaturatingScheduler(client).run_all(tasks)


async def measure(
    clusters: Mapping[str, Cluster], runs: int, tasks: int, baseline_count: int
) -> list[Run]:
    results = []
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):
        schedulers = {}
        for name, cluster in clusters.items():
            framework = FrameworkInfo(name="bench-throughput")
            client = SchedulerClient(framework, cluster.master, connect_timeout_s=10)
            schedulers[name] = SaturatingScheduler(await stack.enter_async_context(client))
            await schedulers[name].run_all(tasks // 5)  # warm-up
        order = list(clusters)
        for _ in range(runs):
            floor, floor_cpu_s = loop_of_posix_spawn(baseline_count)
            compared = loop_of_subprocess(baseline_count // 5)
            samples = {x: await sample(schedulers[x], clusters[x], tasks) for x in order}
            results.append(Run(samples, floor, floor_cpu_s, compared))
            # No installation should always run during another's background work.
            order.reverse()
    return results


async def sample(scheduler: SaturatingScheduler, cluster: Cluster, tasks: int) -> Sample:
    before = {name: cpu_seconds(of) for name, of in cluster.pids.items()}
    seconds = await scheduler.run_all(tasks)
    used = {name: (cpu_seconds(of) - before[name]) / tasks for name, of in cluster.pids.items()}
    return Sample(tasks / seconds, used)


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


def result(results: list[Run], tasks: int) -> Result:
    floor = Spread.of([one.floor for one in results])
    direct = Spread.of([one.floor_cpu_s * 1e6 for one in results])
    compared = Spread.of([one.with_subprocess for one in results])
    ratio = ratio_of(OWN, results).median
    note = "including child processes"
    return Result(
        name="throughput",
        title="throughput: tasks of `true` through one agent",
        rows=[
            *(row for name in results[0].samples for row in rows_of(name, results)),
            Row("plain loop of posix_spawn and wait", floor, "1/s", floor=True, digits=0),
            Row("CPU per process, plain loop", direct, "µs", floor=True, digits=0, note=note),
            Row("for comparison: loop of subprocess.run", compared, "1/s", digits=0),
        ],
        aim=f"at least {MIN_RATIO} of the baseline",
        reached=f"{ratio:.2f} of the baseline",
        met=ratio >= MIN_RATIO,
        parameters={"tasks_per_run": tasks, "in_flight": SLOTS, "command": ARGV},
        details={"runs": [asdict(one) for one in results]},
    )


def ratio_of(installation: str, results: list[Run]) -> Spread:
    return Spread.of([one.samples[installation].rate / one.floor for one in results])


def rows_of(installation: str, results: list[Run]) -> Iterator[Row]:
    samples = [one.samples[installation] for one in results]
    yield Row(f"tasks: {installation}", Spread.of([one.rate for one in samples]), "1/s", digits=0)
    ratio = ratio_of(installation, results)
    yield Row(f"fraction of the baseline: {installation}", ratio, "", digits=2)
    for name in samples[0].cpu_s:
        per_task = Spread.of([one.cpu_s[name] * 1e6 for one in samples])
        note = "excluding child processes" if name == "warden" else ""
        yield Row(f"CPU per task, {name}: {installation}", per_task, "µs", digits=0, note=note)
