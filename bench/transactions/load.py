"""The transactions load generator, which emulates all agents and frameworks for one measurement."""

from __future__ import annotations

import asyncio
import gc
import json
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import click

from bench.kit.http2 import connect
from bench.kit.peers import World
from bench.processes import BenchFailed, cpu_seconds
from bench.scale.workload import MIN_TASK_S, SleepAgent, SleepFramework, TimerWheel
from bench.transactions.workload import Filler, Load, OfferJobs, SharedFramework, Thinker
from mesos_py.base.address import Address, parse_address

_TIMEOUT_S: Final = 300.0
_SEED: Final = 18
_MODES: Final = (
    "refill-offers",
    "refill-commits",
    "jobs-offers",
    "jobs-commits",
    "alone",
    "beside",
)


@click.command()
@click.option("--master", required=True)
@click.option("--master-pid", type=int, required=True)
@click.option("--mode", type=click.Choice(_MODES), required=True)
@click.option("--load", required=True, help="Workload parameters as JSON.")
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(master: str, master_pid: int, mode: str, load: str, out: Path) -> None:
    """Run a workload through offers or commits, or time a batch scheduler."""
    # Keep garbage collection pauses out of the measurement.
    gc.freeze()
    gc.disable()
    generator = LoadGenerator(
        parse_address(master, "--master"), master_pid, Load(**json.loads(load))
    )
    out.write_text(json.dumps(asyncio.run(generator.run(mode))))


class LoadGenerator:
    def __init__(self, master: Address, pid: int, load: Load) -> None:
        self._master = master
        self._pid = pid
        self._load = load
        self._world = World()
        self._background: list[asyncio.Task[None]] = []

    async def run(self, mode: str) -> dict[str, Any]:
        agents, world, wheel = self._load.tasks, self._world, TimerWheel()
        for number in range(agents.agents):
            if number % agents.together == 0:
                connection = await connect(self._master)
            SleepAgent(world, number, agents.slots, wheel).register(connection)
        await self._until(lambda: world.registered == agents.agents)
        workload, _, path = mode.partition("-")
        steps = {"refill": self._refill, "jobs": self._jobs}
        results = await (steps[workload](path) if path else self._batch(mode))
        for task in self._background:
            if task.done():
                task.result()
        if world.errors:
            raise BenchFailed(world.errors[0])
        return results

    async def _refill(self, path: str) -> dict[str, Any]:
        load, world = self._load, self._world
        for number in range(load.frameworks):
            if path == "offers":
                role = f"role-{number}"
                SleepFramework(world, role, role, load.tasks).subscribe(await connect(self._master))
            else:
                filler = Filler(world, number, load)
                await self._watch(filler)
                self._background.append(asyncio.create_task(filler.run()))
        slots = load.agents * load.tasks.slots
        await self._until(lambda: world.running >= 0.9 * slots)
        await asyncio.sleep(load.settle_s)
        cpu_s, launched, start_s = cpu_seconds([self._pid]), world.launched, time.monotonic()
        await asyncio.sleep(load.window_s)
        results = {
            "cpu_s": cpu_seconds([self._pid]) - cpu_s,
            "tasks": world.launched - launched,
            "seconds": time.monotonic() - start_s,
            "busy": world.running / slots,
        }
        return {**results, "snapshot_s": await self._watch(SharedFramework(world, "late", load))}

    async def _jobs(self, path: str) -> dict[str, Any]:
        load, world = replace(self._load, task_s=MIN_TASK_S), self._world
        framework: OfferJobs | Thinker
        if path == "offers":
            framework = OfferJobs(world, load)
            framework.subscribe(await connect(self._master), framework.name)
            await self._until(lambda: bool(framework.id))
        else:
            framework = Thinker(world, "jobs", load)
            await self._watch(framework)
        cpu_s, start_s = cpu_seconds([self._pid]), time.monotonic()
        for _ in range(load.short_jobs):
            await framework.schedule(load.job_tasks)
        await self._until(lambda: world.finished == world.launched)
        return {
            "cpu_s": cpu_seconds([self._pid]) - cpu_s,
            "tasks": world.launched,
            "seconds": time.monotonic() - start_s,
        }

    async def _batch(self, mode: str) -> dict[str, Any]:
        batch = Thinker(self._world, "batch", self._load)
        await self._watch(batch)
        if mode == "beside":
            slow = Thinker(self._world, "service", self._load)
            await self._watch(slow)
            self._background.append(asyncio.create_task(slow.run_slowly(self._load)))
        return {"waits_s": await batch.run_batch(self._load, _SEED), "conflicts": batch.conflicts}

    async def _watch(self, framework: SharedFramework) -> float:
        """Subscribe and return the seconds from requesting a snapshot to having decoded it."""
        framework.subscribe(await connect(self._master), framework.name)
        await self._until(lambda: bool(framework.id))
        start_s = time.monotonic()
        framework.watch()
        await framework.ready.wait()
        return time.monotonic() - start_s

    async def _until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(_TIMEOUT_S):
            while not condition():  # noqa: ASYNC110
                await asyncio.sleep(0.05)


if __name__ == "__main__":
    main()
