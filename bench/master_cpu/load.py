"""The master_cpu load generator, which emulates all agents and frameworks in one process."""

from __future__ import annotations

import asyncio
import gc
import itertools
import json
import random
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click
import psutil

from bench.kit.peers import World
from bench.master_cpu.recording import save
from bench.master_cpu.workload import (
    UPDATES_PER_TASK,
    InstantAgent,
    InstantFramework,
    Load,
    RecordedStream,
    while_running,
)
from bench.processes import cpu_seconds

SEED = 20


@click.command()
@click.option("--master", required=True)
@click.option("--master-pid", type=int, required=True)
@click.option("--load", required=True, help="Workload parameters as JSON.")
@click.option("--recording", type=click.Path(path_type=Path), required=True)
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(master: str, master_pid: int, load: str, recording: Path, out: Path) -> None:
    """Keep all task slots busy and measure the master's CPU time for one window."""
    # Keep garbage collection pauses out of the measurement.
    gc.freeze()
    gc.disable()
    results = asyncio.run(generate_load(master, master_pid, Load(**json.loads(load)), recording))
    out.write_text(json.dumps(results))


async def generate_load(
    master: str, master_pid: int, load: Load, recording: Path
) -> dict[str, Any]:
    rng = random.Random(SEED)
    delays = [rng.uniform(0, load.warm_up_s / 2) for _ in range(load.agents)]
    # Runs that share a task history must not repeat each other's task IDs.
    world, measuring = (
        World(task_ids=itertools.count(time.time_ns() // 1000 % 10**10)),
        asyncio.Event(),
    )
    agents = [
        RecordedStream(InstantAgent(world, n, load.slots), master, measuring, delay)
        for n, delay in enumerate(delays)
    ]
    frameworks = [
        InstantFramework(world, f"framework-{n}", f"role-{n % load.roles}")
        for n in range(load.frameworks)
    ]
    schedulers = [RecordedStream(framework, master, measuring) for framework in frameworks]
    results: dict[str, Any] = {}

    async def body() -> None:
        await asyncio.sleep(load.warm_up_s)
        measuring.set()
        results.update(await window(world, master_pid, load.window_s))
        measuring.clear()

    await while_running([agents, schedulers], body)
    if world.errors:
        raise RuntimeError("; ".join(world.errors[:5]))
    traffic = save([stream.script for stream in (*agents, *schedulers)], recording)
    results["traffic"] = {kind: asdict(amount) for kind, amount in traffic.items()}
    return results


async def window(world: World, master_pid: int, seconds: float) -> dict[str, Any]:
    """Return the CPU times and number of tasks for the next `seconds`."""
    own = psutil.Process().pid
    start_s, acknowledged = time.monotonic(), world.acknowledged
    cpu, own_cpu = cpu_seconds([master_pid]), cpu_seconds([own])
    threads_cpu = _other_threads_cpu_s(master_pid)
    await asyncio.sleep(seconds)
    return {
        "cpu_s": cpu_seconds([master_pid]) - cpu,
        "threads_cpu_s": _other_threads_cpu_s(master_pid) - threads_cpu,
        "generator_cpu_s": cpu_seconds([own]) - own_cpu,
        "tasks": (world.acknowledged - acknowledged) / UPDATES_PER_TASK,
        "seconds": time.monotonic() - start_s,
    }


def _other_threads_cpu_s(pid: int) -> float:
    threads = psutil.Process(pid).threads()
    return sum(each.user_time + each.system_time for each in threads if each.id != pid)


if __name__ == "__main__":
    main()
