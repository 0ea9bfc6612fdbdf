"""Benchmark of the latency from accepting an offer to receiving TASK_RUNNING."""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from bench.processes import BenchFailed, processes
from bench.report import Result, Row
from bench.stats import Spread, percentile
from mesos_py.builders.tasks import command_task
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING, TASK_STARTING
from mesos_py.resources import Resources
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import ContainerInfo, FrameworkInfo, Offer, TaskStatus

ARGV: Final = ["/bin/true"]
# Each task fills the agent, so no offer arrives while it runs.
AGENT: Final = "cpus:1;mem:32"
NEED: Final = Resources.parse(AGENT)
TIMEOUT_S: Final = 120.0


@dataclass
class Launch:
    """The timing of one launch, in milliseconds since the offer was accepted.

    The `_at_agent` fields are status timestamps; `running` is when the scheduler received
    TASK_RUNNING.
    """

    starting_at_agent: float = 0.0
    running_at_agent: float = 0.0
    running: float = 0.0
    finished: float = 0.0
    # The wall-clock time at which the offer was accepted.
    accepted_s: float = 0.0


@dataclass
class Run:
    launches: list[Launch] = field(default_factory=list)
    # Baseline: milliseconds to spawn the same process directly.
    floors: list[float] = field(default_factory=list)


def run(quick: bool) -> Result:
    runs, launches = (2, 10) if quick else (5, 200)
    with processes() as running:
        _, master = running.daemon("master")
        running.daemon("agent", "--master", master, "--resources", AGENT, "--tasks-on-exit=end")
        results = asyncio.run(measure(master, runs, launches))
    return result(results, launches)


async def measure(
    master: str, runs: int, launches: int, container: ContainerInfo | None = None
) -> list[Run]:
    framework = FrameworkInfo(name="bench-launch")
    results = []
    async with (
        SchedulerClient(framework, master, connect_timeout_s=10) as client,
        asyncio.timeout(TIMEOUT_S),
    ):
        launcher = Launcher(client, container)
        for number in range(-1, runs):
            one = Run()
            for task in range(10 if number < 0 else launches):
                one.floors.append(start_directly())
                one.launches.append(await launcher.launch(f"task-{number}-{task}"))
            if number >= 0:  # discard the warm-up run
                results.append(one)
    return results


def start_directly() -> float:
    """Spawn the command directly and return the milliseconds that `posix_spawn` took."""
    start_s = time.perf_counter()
    pid = os.posix_spawn(ARGV[0], ARGV, os.environ)
    took = time.perf_counter() - start_s
    os.waitpid(pid, 0)
    return took * 1e3


class Launcher:
    """A scheduler that runs one task at a time."""

    def __init__(
        self,
        client: SchedulerClient,
        container: ContainerInfo | None = None,
        argv: Sequence[str] = ARGV,
    ) -> None:
        self._argv = argv
        self._client = client
        self._container = container
        self._events = aiter(client)
        # A task's resources may be offered again before its terminal update arrives.
        self._offers: dict[str, Offer] = {}

    async def launch(self, task_id: str) -> Launch:
        """Run one task to completion and return its timing.

        If the offer was rescinded, for example during a stall, the launch is repeated on another
        offer.
        """
        for number in itertools.count():
            launched = await self._launch(f"{task_id}-{number}" if number else task_id)
            if launched is not None:
                return launched
        raise AssertionError

    async def _launch(self, task_id: str) -> Launch | None:
        while not self._offers:
            await self._event()
        _, offer = self._offers.popitem()
        task = command_task("bench", task_id, offer, self._argv, resources=NEED)
        if self._container is not None:
            task.container.CopyFrom(self._container)
        one = Launch()
        # Status timestamps use the wall clock, which the agent shares with this process.
        start_s, began_wall = time.perf_counter(), time.time()
        self._client.launch_tasks(offer, task)
        while True:
            status = await self._event()
            if status is None or status.task_id.value != task_id:
                continue
            took, at_agent = time.perf_counter() - start_s, status.timestamp - began_wall
            if status.state == TASK_STARTING:
                one.starting_at_agent = at_agent * 1e3
            elif status.state == TASK_RUNNING:
                one.running, one.running_at_agent = took * 1e3, at_agent * 1e3
            elif status.state == TASK_FINISHED and one.running:
                one.finished, one.accepted_s = took * 1e3, began_wall
                return one
            elif status.reason == TaskStatus.REASON_INVALID_OFFERS:
                return None
            else:
                raise BenchFailed(f"the task ended with {status}")

    async def _event(self) -> TaskStatus | None:
        """Handle the next event and return its task status if it is an update."""
        event = await anext(self._events)
        if event.type == Event.OFFERS:
            self._offers.update((offer.id.value, offer) for offer in event.offers.offers)
        elif event.type == Event.RESCIND:
            self._offers.pop(event.rescind.offer_id.value, None)
        return event.update.status if event.type == Event.UPDATE else None


def result(results: list[Run], launches: int) -> Result:
    totals = [one.running for run in results for one in run.launches]
    baselines = [floor for run in results for floor in run.floors]
    rows = []
    for percent in (50, 95, 99):
        value = Spread.of(
            [percentile([x.running for x in run.launches], percent) for run in results]
        )
        rows.append(Row(f"accept to RUNNING, p{percent}", value, "ms", digits=2))
        floor = Spread.of([percentile(run.floors, percent) for run in results])
        rows.append(Row(f"direct posix_spawn, p{percent}", floor, "ms", True, digits=2))
    rows += stage_rows(results)
    over = percentile(totals, 50) - percentile(baselines, 50)
    slow = percentile(totals, 99) - percentile(baselines, 50)
    return Result(
        name="launch",
        title="launch: from accept to RUNNING at the scheduler, one task at a time",
        rows=rows,
        aim="within 10 ms of the baseline",
        reached=f"{over:.2f} ms above the baseline at p50, {slow:.2f} ms at p99",
        met=over <= 10,
        parameters={"runs": len(results), "launches_per_run": launches, "command": ARGV},
        details={
            "running_ms": [[one.running for one in run.launches] for run in results],
            "floor_ms": [run.floors for run in results],
        },
    )


def stage_rows(results: list[Run]) -> list[Row]:
    """Build the rows for the median duration of each launch stage."""
    parts: dict[str, Callable[[Launch], float]] = {
        "  accept to STARTING on the agent": lambda x: x.starting_at_agent,
        "  STARTING to RUNNING on the agent": lambda x: x.running_at_agent - x.starting_at_agent,
        "  delivery of RUNNING to the scheduler": lambda x: x.running - x.running_at_agent,
    }
    return [
        Row(
            name,
            Spread.of([percentile([part(x) for x in run.launches], 50) for run in results]),
            "ms",
            note="median",
            digits=2,
        )
        for name, part in parts.items()
    ]
