"""Many services on emulated agents: submission, `job status`, a failover and memory."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import psutil

from bench.failover.election import ZooKeeperMasters
from bench.failover.links import FailoverWorld, PeerGroup, follow_leader
from bench.failover.workload import FailoverAgent
from bench.jobs.common import SESSION_S, apply, leader_of, wait
from bench.kit.background import cancel_all
from bench.kit.http2 import allow_connections
from bench.processes import BenchFailed, Processes, cpu_seconds
from bench.report import step
from frameworks.jobs.client import JobClient
from mesos_py.election import parse_master
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

INSTANCES_PER_JOB: Final = 10
_SLOTS: Final = 12


class ServiceAgent(FailoverAgent):
    """An emulated agent that offers ports and runs tasks forever.

    A task kill counts as an error.
    """

    task_s = 1e12

    def resources(self) -> Resources:
        return super().resources() + Resources.of(ports=[(31000, 32000)])

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        self.world.launched += 1
        super().on_launch(framework, task, replies)


@step
def measure(running: Processes, jobs: int, watch_s: float) -> dict[str, list[float]]:
    """Measure `jobs` services through a master failover, with one emulated agent per service.

    The cluster is watched for `watch_s` seconds after the failover.
    """
    masters = ZooKeeperMasters(SESSION_S)
    url = masters.start(running)
    return with_agents(url, jobs, _SLOTS, lambda world: _drive(masters, url, world, jobs, watch_s))


def with_agents[T](url: str, count: int, slots: int, drive: Callable[[FailoverWorld], T]) -> T:
    """Emulate agents while `drive` runs in a thread, and return its result."""
    allow_connections(count)
    return asyncio.run(_with_agents(url, count, slots, drive))


async def _with_agents[T](
    url: str, count: int, slots: int, drive: Callable[[FailoverWorld], T]
) -> T:
    world = FailoverWorld(parse_master(url), PeerGroup(count), PeerGroup(0))
    links = [ServiceAgent(world, number, slots).link for number in range(count)]
    tasks = [asyncio.create_task(link.run()) for link in links]
    tasks.append(asyncio.create_task(follow_leader(world.detector, links, lambda: None)))
    try:
        result = await asyncio.to_thread(drive, world)
    finally:
        try:
            await cancel_all(tasks)
        finally:
            for link in links:
                link.abort()
            await world.detector.close()
    if world.errors:
        raise BenchFailed(world.errors[0])
    return result


def _drive(
    masters: ZooKeeperMasters, url: str, world: FailoverWorld, jobs: int, watch_s: float
) -> dict[str, list[float]]:
    total = jobs * INSTANCES_PER_JOB
    wait("the agents", lambda: world.all_connected)
    with JobClient(url) as client:

        def is_settled() -> bool:
            return all(
                each["state"] == "running" for each in client.request("GET", "/jobs")["jobs"]
            )

        began_s = time.monotonic()
        shape = {"type": "service", "instances": INSTANCES_PER_JOB, "ports": [{"name": "http"}]}
        for number in range(jobs):
            apply(client, name=f"web-{number}", command="./serve", **shape)
        wait("the instances", lambda: world.running >= total)
        found = {"submit": [time.monotonic() - began_s]}
        wait("the updates", is_settled, 1.0)
        found["list"] = [_command_s("job", "status", "--master", url) for _ in range(5)]
        found["one"] = [_command_s("job", "status", "web-0", "--master", url) for _ in range(5)]
        found["floor"] = [_command_s("frameworks", "--master", url) for _ in range(5)]
        before, leader = client.request("GET", "/endpoints"), leader_of(url)
        peaks = [list(map(_peak_mb, _leader_pids(masters, leader)))]
        world.start_round()
        killed_s = masters.kill(leader)
        during = client.request("GET", "/endpoints")
        found["failover"] = [time.monotonic() - killed_s]
        wait("the agents", lambda: world.all_reconnected)
        time.sleep(watch_s / 2)
        pids = _leader_pids(masters, leader_of(url))
        used_s = cpu_seconds(pids[1:])
        time.sleep(watch_s)
        found["idle"] = [100 * (cpu_seconds(pids[1:]) - used_s) / watch_s]
        if world.errors or not before == during == client.request("GET", "/endpoints"):
            raise BenchFailed(f"the failover killed tasks or changed endpoints: {world.errors[:3]}")
    peaks.append(list(map(_peak_mb, pids)))
    found["restarted"] = [world.launched - total]
    return found | {
        "scheduler": [each[1] for each in peaks],
        "memory": [sum(each) for each in peaks],
    }


def _command_s(*arguments: str) -> float:
    began_s = time.perf_counter()
    subprocess.run(
        [sys.executable, "-m", "mesos_py.cli", *arguments], check=True, capture_output=True
    )
    return time.perf_counter() - began_s


def _leader_pids(masters: ZooKeeperMasters, leader: str) -> list[int]:
    master = psutil.Process(masters.pid_of(leader))
    (scheduler,) = master.children()
    return [master.pid, scheduler.pid]


def _peak_mb(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024
