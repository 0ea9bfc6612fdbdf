"""One shard of the failover load generator. Shard 0 also emulates the frameworks.

The processes synchronize through files. In round N, the parent writes `ready-N` once all servers
run, shard S writes `steady-N.S`, the parent writes the time of the kill to `killed-N`, and the
shards write `round-N.S`, with the totals in shard 0's file. Times are from the monotonic clock.
Each shard also keeps `progress.S` up to date, from which the parent detects a stalled run.
"""

from __future__ import annotations

import asyncio
import gc
import json
import random
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click

from bench.failover.file_detector import FileDetector
from bench.failover.links import FailoverWorld, Link, PeerGroup, follow_leader
from bench.failover.workload import (
    SEED,
    FailoverAgent,
    FailoverFramework,
    Load,
)
from bench.kit.http2 import allow_connections
from bench.kit.tls import peer_context
from mesos_py.base.atomic_files import write_atomically
from mesos_py.election import parse_master
from mesos_py.election.zookeeper.url import is_zookeeper

POLL_S = 0.02
REPORT_S = 1.0


@click.command()
@click.option("--master", required=True, help="zk://..., or a file with the leader's address.")
@click.option("--load", required=True, help="Workload parameters as JSON.")
@click.option(
    "--bare", is_flag=True, help="Expect the stateless baseline server, which sends no offers."
)
@click.option("--directory", type=click.Path(path_type=Path), required=True)
@click.option("--shard", type=int, required=True)
def main(master: str, load: str, bare: bool, directory: Path, shard: int) -> None:
    """Keep all task slots busy and measure the recovery from each leader failure."""
    # Keep garbage collection pauses out of the measurement.
    gc.freeze()
    gc.disable()
    asyncio.run(LoadGenerator(master, Load(**json.loads(load)), bare, directory, shard).run())


class LoadGenerator:
    def __init__(self, master: str, load: Load, bare: bool, directory: Path, shard: int) -> None:
        self._shard = shard
        self._numbers = range(shard, load.agents, load.shards)
        allow_connections(2 * (len(self._numbers) + load.frameworks))
        self._load = load
        self._bare = bare
        self._directory = directory
        self._detector = (
            parse_master(master) if is_zookeeper(master) else FileDetector(Path(master))
        )
        self._leader_detected_s = 0.0
        # The condition that this process is waiting for, and a counter that measures progress
        # toward it.
        self._phase = "the first registration"
        self._count: Callable[[], int] = self._registered
        self._links: list[Link] = []
        self._world = FailoverWorld(
            self._detector,
            PeerGroup(len(self._numbers)),
            PeerGroup(0 if shard else load.frameworks),
            rng=random.Random(SEED + shard),
        )

    async def run(self) -> None:
        load, world = self._load, self._world
        agents = [FailoverAgent(world, number, load.slots) for number in self._numbers]
        schedulers = [
            FailoverFramework(world, number, load.roles, load.idle)
            for number in range(load.frameworks)
        ]
        if self._bare:
            _preload_tasks(agents, schedulers, load.slots)
        if load.tls:
            self._load_certificates(agents, schedulers)
        links = self._links
        links += [each.link for each in schedulers if not self._shard]
        links += [each.link for each in agents]
        # An error in any task ends the shard. Otherwise the shard runs until the parent stops it.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._report_progress())
            tasks.create_task(follow_leader(self._detector, links, self._on_leader))
            for number, link in enumerate(links):
                tasks.create_task(link.run())
                earlier = links[max(0, number - load.come_together)]
                await self._wait_for("registrations", partial(getattr, earlier, "registered"))
            for number in range(load.rounds + load.cold_rounds):
                self._write(f"steady-{number}", await self._prepare(number, links))
                self._write(f"round-{number}", await self._round(number))

    def _load_certificates(
        self, agents: list[FailoverAgent], schedulers: list[FailoverFramework]
    ) -> None:
        peers = self._directory / "security" / "peers"
        for agent in agents:
            agent.link.tls = peer_context(peers / f"{agent.name}.pem")
        user = peer_context(peers / "user.pem")
        for scheduler in schedulers:
            scheduler.link.tls = user

    async def _prepare(self, number: int, links: list[Link]) -> dict[str, Any]:
        """Prepare a failover round, and wait until the cluster is full.

        Every agent and framework first connects to the standby master, except in the final "cold"
        rounds, which measure a failover without such connections.
        """
        await self._wait_for("the servers", (self._directory / f"ready-{number}").exists)
        (successor,) = await self._detector.successors()
        waiting = iter(links if number < self._load.rounds else ())

        async def connect() -> None:
            for link in waiting:
                await link.connect_ahead(successor)

        self._phase = f"connections to the standby {successor}"
        self._count = lambda: self._world.connected_ahead
        await asyncio.gather(*(connect() for _ in range(self._load.come_together)))
        await self._wait_for(
            f"all peers and {self._load.busy:.0%} busy slots",
            self._is_steady,
            lambda: self._registered() + self._world.running,
        )
        return {"leader": str(await self._detector.leader()), "successor": str(successor)}

    def _is_steady(self) -> bool:
        load, world = self._load, self._world
        wanted = 0 if self._bare or load.idle else load.busy * world.agents.total * load.slots
        return world.all_connected and world.running >= wanted

    async def _round(self, number: int) -> dict[str, Any]:
        """Measure one failover, from the kill until all peers are back and offers resume."""
        world = self._world
        world.start_round()
        world.killed = await self._detector.leader()
        killed_s = (await self._read(f"killed-{number}"))["killed_s"]
        cpu_s = time.process_time()
        await self._wait_for("all peers to return", lambda: world.all_reconnected)
        own: dict[str, Any] = {
            "back_at_s": max(x.all_connected_s or 0.0 for x in (world.agents, world.frameworks)),
            "complaints": world.errors,
            "attempts": world.attempts,
            "refused": world.refused,
            "generator_cpu_s": time.process_time() - cpu_s,
        }
        if self._shard:
            return own
        others = [await self._read(f"round-{number}.{n}") for n in range(1, self._load.shards)]
        shards = [own, *others]
        back_s = max(each["back_at_s"] for each in shards)
        # The baseline server sends no offers.
        await self._wait_for("an offer", lambda: self._bare or world.first_offer_after(back_s))
        return {
            "leader": str(await self._detector.leader()),
            "named_s": self._leader_detected_s - killed_s,
            "back_s": back_s - killed_s,
            "first_offer_s": (world.first_offer_after(killed_s) or back_s) - killed_s,
            "flowing_s": (world.first_offer_after(back_s) or back_s) - killed_s,
            "lost_agents": len(world.lost_agents),
            "lost_tasks": world.lost_tasks,
            "complaints": [text for each in shards for text in each["complaints"]],
            "shards": shards,
        }

    def _on_leader(self) -> None:
        self._leader_detected_s = time.monotonic()

    async def _wait_for(
        self, phase: str, condition: Callable[[], object], count: Callable[[], int] | None = None
    ) -> None:
        """Wait for `condition`.

        `count` returns a number that shows progress. It defaults to the number of registered peers.
        """
        self._phase, self._count = phase, count or self._registered
        while not condition():  # noqa: ASYNC110 (some conditions are files)
            await asyncio.sleep(POLL_S)

    def _registered(self) -> int:
        """Count the peers that are registered with a leader other than the killed one."""
        killed = self._world.killed
        return sum(link.registered and link.address != killed for link in self._links)

    async def _report_progress(self) -> None:
        while True:
            report = {"phase": self._phase, "count": self._count(), "summary": self._summary()}
            # Write in a thread, so that a slow disk does not delay the emulated agents and
            # frameworks.
            await asyncio.to_thread(self._write, "progress", report)
            await asyncio.sleep(REPORT_S)

    def _summary(self) -> str:
        world = self._world
        return (
            f"agents {world.agents.connected} of {world.agents.total}, frameworks "
            f"{world.frameworks.connected} of {world.frameworks.total}, {world.running} tasks, "
            f"{world.connected_ahead} connected ahead, {world.attempts} registration attempts, "
            f"{world.refused} connections refused or dropped, "
            f"{len(world.lost_agents)} agents and {world.lost_tasks} tasks reported lost, "
            f"errors {world.errors[:3]}"
        )

    async def _read(self, name: str) -> Any:
        path = self._directory / name
        await self._wait_for(name, path.exists)
        return json.loads(path.read_text())

    def _write(self, name: str, content: dict[str, Any]) -> None:
        write_atomically(self._directory / f"{name}.{self._shard}", json.dumps(content))


def _preload_tasks(
    agents: list[FailoverAgent], schedulers: list[FailoverFramework], slots: int
) -> None:
    for number, scheduler in enumerate(schedulers):
        scheduler.id = f"5f0c2d4e-8a51-4c56-9d3e-2b7a90c1e4f6-{number:04}"
    for number, agent in enumerate(agents):
        agent.id = f"5f0c2d4e-8a51-4c56-9d3e-2b7a90c1e4f6-S{number}"
        for slot in range(slots):
            owner = schedulers[(number * slots + slot) % len(schedulers)]
            agent.add_running_task(owner)


if __name__ == "__main__":
    main()
