"""Emulate the agents of a real master, and time jobs from submission to launch."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import random
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import click

from bench.flow.workload import SLOTS, Workload, rack_of
from bench.kit.http2 import connect
from bench.kit.peers import Agent, World
from bench.processes import BenchFailed
from bench.scale.workload import TimerWheel
from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.service.client import QueueClient
from mesos_py.base.address import Address, parse_address
from mesos_py.errors import Unavailable
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

LOAD: Final = 0.9
TASK_S: Final = 5.0
AGENTS_PER_CONNECTION: Final = 250
FILL_BATCH: Final = 5000
_TIMEOUT_S: Final = 300.0


class TimedAgent(Agent):
    """An agent that records launches. Tasks named "probe" end after `TASK_S`; others never do."""

    def __init__(
        self, world: World, number: int, wheel: TimerWheel, launches: dict[str, float]
    ) -> None:
        super().__init__(world, number, SLOTS)
        self._number, self._wheel, self._launches = number, wheel, launches
        self._tasks: dict[str, str] = {}

    def info(self) -> pb.AgentInfo:
        info = super().info()
        info.attributes[0].text.value = rack_of(self._number)
        return info

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        task_id = task.task_id.value
        self._tasks[task_id] = framework.id.value
        self.world.running += 1
        self.send_update(framework.id.value, task_id, TASK_RUNNING)
        if task.name == "probe":
            # A task whose claim was rejected, or that has moved, has a suffix.
            self._launches.setdefault(task_id.partition("-r")[0], time.monotonic())
            self._wheel.call_in(TASK_S, self._end, task_id)

    def on_other(self, event: Any) -> None:
        if event.type == agent_pb2.Event.KILL_TASK:
            self._end(event.kill_task.task_id.value, TASK_KILLED)
        else:
            super().on_other(event)

    def _end(self, task_id: str, state: pb.TaskState.ValueType = TASK_FINISHED) -> None:
        if task_id in self._tasks:
            self.world.running -= 1
            self.send_update(self._tasks.pop(task_id), task_id, state)


@click.command()
@click.option("--master", required=True)
@click.option("--state-dir", type=click.Path(path_type=Path), required=True)
@click.option("--machines", type=int, required=True)
@click.option("--rate", type=int, required=True, help="Submitted tasks per second.")
@click.option("--seconds", type=int, required=True)
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(master: str, state_dir: Path, machines: int, rate: int, seconds: int, out: Path) -> None:
    """Fill the cluster through the queue, then submit jobs at random times."""
    gc.disable()
    address, queue = parse_address(master, "--master"), QueueClient(state_dir)
    out.write_text(json.dumps(asyncio.run(_measure(address, queue, machines, rate, seconds))))


async def _measure(
    master: Address, queue: QueueClient, machines: int, rate: int, seconds: int
) -> dict[str, Any]:
    world, wheel, workload = World(), TimerWheel(), Workload(machines)
    launches: dict[str, float] = {}
    for number in range(machines):
        if number % AGENTS_PER_CONNECTION == 0:
            connection = await connect(master)
        TimedAgent(world, number, wheel, launches).register(connection)
    await _until(lambda: world.registered == machines)
    await _until_status(queue, lambda s: s["agents"] == machines and s["kernel"] == "ready")

    start_s, wanted, submitted = time.monotonic(), round(LOAD * SLOTS * machines), 0
    while submitted < wanted:
        await _until(lambda: submitted - world.running < 2 * FILL_BATCH)  # noqa: B023
        job = workload.job(min(FILL_BATCH, wanted - submitted))
        await asyncio.to_thread(queue.submit, _document("fill", job))
        submitted += job.instances
    await _until(lambda: world.running == wanted)
    fill_s = time.monotonic() - start_s
    await asyncio.sleep(seconds / 6)

    jobs = [_document("probe", job) for _ in range(seconds) for job in workload.jobs(rate)]
    rng, start_s = random.Random(0), time.monotonic()
    due = [start_s + rng.uniform(0, seconds) for _ in jobs]

    async def submit(job: dict[str, Any], due_s: float) -> list[tuple[str, float]]:
        await asyncio.sleep(due_s - time.monotonic())
        job_id = (await asyncio.to_thread(queue.submit, job))["job"]
        return [(f"{job_id}.{index}", due_s) for index in range(job["instances"])]

    probes = [
        each for job in await asyncio.gather(*map(submit, jobs, due, strict=False)) for each in job
    ]
    await _until(lambda: len(launches) == len(probes))
    status = await asyncio.to_thread(queue.status)
    if world.errors:
        raise BenchFailed(world.errors[0])
    return {
        "latency_s": [launches[task] - due_s for task, due_s in probes],
        "jobs": len(jobs),
        "background_tasks": wanted,
        "fill_s": fill_s,
        **{key: status[key] for key in ("solved", "preemptions", "migrations")},
    }


def _document(name: str, job: JobSpec) -> dict[str, Any]:
    document = {"name": name, "command": "true", "restartable": True}
    tasks = [
        {"inputs": [{"hosts": each.hosts, "size": round(each.size_mb)} for each in task.inputs]}
        for task in job.tasks
    ]
    own = {"instances": job.instances, "priority": job.priority}
    return {**document, **own, **({"tasks": tasks} if tasks else {})}


async def _until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(_TIMEOUT_S):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def _until_status(queue: QueueClient, condition: Callable[[dict[str, Any]], bool]) -> None:
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            # The queue may still be starting.
            with contextlib.suppress(Unavailable):
                if condition(await asyncio.to_thread(queue.status)):
                    return
            await asyncio.sleep(0.2)


if __name__ == "__main__":
    main()
