"""Benchmark of how much an unresponsive framework slows down a responsive one.

The master is a real daemon with its offer timeouts divided by `FACTOR`; the one-slot agents are
emulated. The launch rate is measured alone, with an unresponsive framework and with a second
responsive one.
"""

from __future__ import annotations

import asyncio
import itertools
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Final

import grpc.aio

from bench.kit.background import cancel_all
from bench.offer_latency import SLOT, Agent
from bench.processes import processes
from bench.report import Result, Row
from bench.stats import Spread
from mesos_py.builders.tasks import command_task
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.transport import rpc
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import FrameworkInfo, Offer

FACTOR: Final = 5
FIRST_OFFER_TIMEOUT_S: Final = 2.0 / FACTOR
OFFER_TIMEOUT_S: Final = 30.0 / FACTOR
AGENTS: Final = 4
TASK_S: Final = 0.05


class ResponsiveScheduler:
    """A scheduler that immediately launches one task on every offer."""

    def __init__(self, client: SchedulerClient) -> None:
        self.launched = self.rescinded = 0
        self._client = client
        self._numbers = itertools.count()
        self.reader = asyncio.create_task(self._read())

    async def _read(self) -> None:
        async for event in self._client:
            if event.type == Event.OFFERS:
                for offer in event.offers.offers:
                    self._launch(offer)
            elif event.type == Event.RESCIND:
                self.rescinded += 1

    def _launch(self, offer: Offer) -> None:
        task_id = f"task-{next(self._numbers)}"
        task = command_task("bench", task_id, offer, "true", resources=SLOT)
        self._client.launch_tasks(offer, task, filters=0)
        self.launched += 1


async def ignore(client: SchedulerClient) -> None:
    """Keep a scheduler connected without responding to any event."""
    async for _ in client:
        pass


async def run_tasks(agent: Agent) -> None:
    while True:
        launch = await agent.task()
        await asyncio.sleep(TASK_S)
        await agent.end(launch)


@dataclass
class Run:
    """Launches per second in each case, and offers rescinded from responsive frameworks."""

    alone: float
    beside_silent: float
    beside_prompt: float
    rescinded: int


def run(quick: bool) -> Result:
    runs, seconds = (1, 3.0) if quick else (3, 20.0)
    with processes() as running:
        times = (
            f"--first-offer-timeout={FIRST_OFFER_TIMEOUT_S}s",
            f"--offer-timeout={OFFER_TIMEOUT_S}s",
        )
        _, master = running.daemon("master", *times)
        results = asyncio.run(measure(master, runs, seconds))
    return result(results, seconds)


async def measure(master: str, runs: int, seconds: float) -> list[Run]:
    async with AsyncExitStack() as stack:
        channel: grpc.aio.Channel = await stack.enter_async_context(rpc.open_channel(master))
        agents = [Agent(channel, number) for number in range(1, AGENTS + 1)]
        working = [asyncio.create_task(run_tasks(agent)) for agent in agents]
        for agent in agents:
            await agent.register()
        results = []
        for number in range(-1, runs):
            one = await measure_run(master, seconds if number >= 0 else 1.0)
            if number >= 0:  # discard the warm-up run
                results.append(one)
        await cancel_all(working)
        for agent in agents:
            await agent.unregister()
    return results


async def measure_run(master: str, seconds: float) -> Run:
    rescinded = 0
    rates = []
    for competitor in ("", "silent", "prompt"):
        async with AsyncExitStack() as stack:
            first = ResponsiveScheduler(await _client(stack, master, "prompt"))
            workers, readers = [first], [first.reader]
            if competitor == "silent":
                silent = await _client(stack, master, competitor)
                readers.append(asyncio.create_task(ignore(silent)))
            elif competitor == "prompt":
                workers.append(ResponsiveScheduler(await _client(stack, master, competitor)))
                readers.append(workers[1].reader)
            await asyncio.sleep(seconds)
            rates.append(sum(worker.launched for worker in workers) / seconds)
            if competitor != "silent":
                rescinded += sum(worker.rescinded for worker in workers)
            await cancel_all(readers)
    alone, beside_silent, beside_prompt = rates
    return Run(alone, beside_silent, beside_prompt, rescinded)


async def _client(stack: AsyncExitStack, master: str, name: str) -> SchedulerClient:
    client = SchedulerClient(FrameworkInfo(name=f"bench-{name}"), master, connect_timeout_s=10)
    return await stack.enter_async_context(client)


def result(results: list[Run], seconds: float) -> Result:
    retained = Spread.of([100 * one.beside_silent / one.alone for one in results])
    rescinded = sum(one.rescinded for one in results)
    return Result(
        name="offer_timeouts",
        title=f"offer_timeouts: effect of an unresponsive framework (timeouts divided by {FACTOR})",
        rows=[
            Row("alone", Spread.of([one.alone for one in results]), "tasks/s", floor=True),
            Row(
                "with an unresponsive framework",
                Spread.of([one.beside_silent for one in results]),
                "tasks/s",
            ),
            Row(
                "two responsive frameworks",
                Spread.of([one.beside_prompt for one in results]),
                "tasks/s",
            ),
            Row("rate retained with an unresponsive framework", retained, "%"),
        ],
        aim="95 % of the rate retained; no offers rescinded between responsive frameworks",
        reached=f"{retained.median:.1f} % retained; {rescinded} offers rescinded",
        met=retained.median >= 95 and rescinded == 0,
        parameters={"runs": len(results), "seconds": seconds, "agents": AGENTS, "factor": FACTOR},
        details={"runs": [vars(one) for one in results]},
    )
