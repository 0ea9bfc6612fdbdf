"""The scale load generator, which emulates all agents, frameworks and the probe."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import math
import random
import time
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any, Final

import click
import psutil

from bench.kit.http2 import Connection, allow_connections, connect, tls_context
from bench.kit.peers import World
from bench.kit.security import Target
from bench.processes import (
    BenchFailed,
    cpu_seconds,
    tree_cpu_seconds,
    tree_memory_bytes,
    usage_by_program,
)
from bench.report import count_errors
from bench.scale.mesos_links import AgentLink, SchedulerLink
from bench.scale.workload import (
    PROBE_ROLE,
    SEED,
    Durations,
    Load,
    Probe,
    SleepAgent,
    SteadyFramework,
    TimerWheel,
)
from mesos_py.base.address import parse_address
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import operator_pb2_grpc

POLL_S: Final = 0.05
# Number of agent connections that are being opened at a time.
CONNECTING: Final = 16
FIRST_AGENTS: Final = 1000
# Fraction of slots that should be busy before probing starts.
FULL: Final = 0.97
# The master's counts of failures that agents and frameworks may not notice.
ERROR_METRICS: Final = (
    "master/step_failures",
    "master/history_write_failures",
    "master/history_records_dropped",
)


@click.command()
@click.option("--master", required=True)
@click.option("--master-pid", type=int, required=True)
@click.option("--mesos", is_flag=True, help="The master is Apache Mesos.")
@click.option("--load", required=True, help="Workload parameters as JSON.")
@click.option("--agent-identity", type=click.Path(path_type=Path))
@click.option("--framework-identity", type=click.Path(path_type=Path))
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(
    *,
    master: str,
    master_pid: int,
    mesos: bool,
    load: str,
    agent_identity: Path | None,
    framework_identity: Path | None,
    out: Path,
) -> None:
    """Keep a cluster full and measure the scheduling delay of a new framework."""
    # Keep garbage collection pauses out of the measurement.
    gc.freeze()
    gc.disable()
    workload = Load(**json.loads(load))
    connections = workload.agents // workload.together + workload.frameworks
    allow_connections(3 * connections if mesos else connections)
    target = Target(master, master_pid, agent_identity, framework_identity)
    generator = (MesosLoadGenerator if mesos else LoadGenerator)(target, workload)
    out.write_text(json.dumps(asyncio.run(generator.run())))


class LoadGenerator:
    def __init__(self, master: Target, load: Load) -> None:
        self._master = parse_address(master.address, "--master")
        self._agent_tls = tls_context(master.agent_identity)
        self._framework_tls = tls_context(master.framework_identity)
        identity = master.framework_identity
        self._identity = Identity() if identity is None else Identity.from_directory(identity)
        self._pid = master.pid
        self._load = load
        self._world = World(rng=random.Random(SEED))
        self._connections: list[Connection] = []
        self._own_pid = psutil.Process().pid

    async def run(self) -> dict[str, Any]:
        results: dict[str, Any] = {"load_average": psutil.getloadavg()[0]}
        results["registration"] = await self._measure(self._register)
        probe = Probe(self._world, self._load)
        probe.subscribe(await self._connect(agents=False), PROBE_ROLE)
        await self._until("the probe to subscribe", lambda: self._world.subscribed == 1, 30)
        # Baseline: the cluster is still empty.
        results["alone"] = await probe.run(POLL_S, self._load.probe_within_s)
        results["alone"]["asked"] = POLL_S
        results["filling"] = await self._measure(self._fill)
        await asyncio.sleep(self._load.settle_s)
        before = await self._cycles()
        results["steady"] = await self._measure(self._probe_phase(probe))
        results["cycles"] = [
            after - b for b, after in zip(before, await self._cycles(), strict=True)
        ]
        metrics = await self._metrics()
        results["longest_cycle_s"] = metrics.get("master/allocation_longest_seconds")
        results["complaints"] = self._world.errors + [
            error for name in ERROR_METRICS for error in count_errors(name, metrics.get(name, 0))
        ]
        for connection in self._connections:
            connection.close()
        return results

    async def _register(self) -> dict[str, Any]:
        """Register all agents as fast as the master accepts them."""
        load, world, wheel = self._load, self._world, TimerWheel()
        firsts = iter(range(0, load.agents, load.together))

        async def connect_agents(groups: Iterator[int]) -> None:
            for first in groups:
                connection = await self._connect(agents=True)
                for number in range(first, min(first + load.together, load.agents)):
                    SleepAgent(world, number, load.slots, wheel).register(connection)

        # Register FIRST_AGENTS agents before connecting the rest, so that the master starts its
        # front-end processes in time. The master counts a real agent when it connects, but counts
        # emulated agents that share a connection only when they register.
        if load.together > 1 and load.agents > FIRST_AGENTS:
            await connect_agents(islice(firsts, math.ceil(FIRST_AGENTS / load.together)))
            await self._until(
                "the first agents to register",
                lambda: world.registered >= FIRST_AGENTS,
                load.register_within_s,
            )
        await asyncio.gather(*(connect_agents(firsts) for _ in range(CONNECTING)))
        await self._until(
            "all agents to register",
            lambda: world.registered == load.agents,
            load.register_within_s,
        )
        return {}

    async def _fill(self) -> dict[str, Any]:
        load, world = self._load, self._world
        # Connect first, because each connection takes long once offers keep this process busy.
        connections = [await self._connect(agents=False) for _ in range(load.frameworks)]
        durations = Durations(world, load)
        for number, connection in enumerate(connections):
            SteadyFramework(world, number, load, durations).subscribe(connection)
        full = FULL * load.agents * load.slots
        with contextlib.suppress(BenchFailed):  # measure even if the cluster never fills
            await self._until("a full cluster", lambda: world.running >= full, load.fill_within_s)
        return {"running": world.running}

    def _probe_phase(self, probe: Probe) -> Callable[[], Any]:
        load = self._load

        async def run_probes() -> list[dict[str, float]]:
            runs = []
            try:
                for _ in range(load.probes):
                    runs.append(await probe.run(load.probe_s, load.probe_within_s))
            except TimeoutError:
                # Record the timeout and go on, because an overloaded master's other measurements
                # are still useful.
                self._world.report_error("a probe timed out, so its delay is a lower bound")
                runs.append({"finished": load.probe_s + load.probe_within_s})
            return runs

        async def probed() -> dict[str, Any]:
            runs, running = asyncio.create_task(run_probes()), []
            while not runs.done():
                running.append(self._world.running)
                await asyncio.sleep(POLL_S)
            return {"probes": await runs, "running": sum(running) / len(running)}

        return probed

    async def _measure(self, part: Callable[[], Any]) -> dict[str, Any]:
        """Run `part` and return its result together with CPU, traffic and task counts."""
        world = self._world
        before = dict(world.entries), self._messages(), world.launched, world.finished
        cpu_s, own_s, start_s = (
            tree_cpu_seconds(self._pid),
            cpu_seconds([self._own_pid]),
            time.monotonic(),
        )
        used = usage_by_program(self._pid)
        results: dict[str, Any] = await part()
        seconds = time.monotonic() - start_s
        into, out = self._messages()
        return {
            **results,
            "seconds": seconds,
            "cpu_s": tree_cpu_seconds(self._pid) - cpu_s,
            "generator_cpu_s": cpu_seconds([self._own_pid]) - own_s,
            "to_master": out - before[1][1],
            "from_master": into - before[1][0],
            "entries": {k: v - before[0].get(k, 0) for k, v in world.entries.items()},
            "launched": world.launched - before[2],
            "finished": world.finished - before[3],
            "memory_bytes": tree_memory_bytes(self._pid),
            "programs": {
                name: {"cpu_s": total_s - used.get(name, (0.0, 0))[0], "memory_bytes": memory}
                for name, (total_s, memory) in usage_by_program(self._pid).items()
            },
        }

    def _messages(self) -> tuple[int, int]:
        connections = self._connections
        return sum(w.received_messages for w in connections), sum(
            w.sent_messages for w in connections
        )

    async def _connect(self, *, agents: bool) -> Connection:
        connection = await connect(self._master, self._agent_tls if agents else self._framework_tls)
        self._connections.append(connection)
        return connection

    async def _until(self, what: str, condition: Callable[[], bool], timeout_s: float) -> None:
        deadline_s = time.monotonic() + timeout_s
        while not condition():
            if time.monotonic() > deadline_s:
                raise BenchFailed(
                    f"timed out after {timeout_s:g} s waiting for {what}; {self._world}"
                )
            await asyncio.sleep(POLL_S)

    async def _cycles(self) -> tuple[float, float]:
        """Return the master's allocation cycle count and their total duration in seconds."""
        results = await self._metrics()
        return (
            results.get("master/allocation_cycles", 0.0),
            results.get("master/allocation_seconds", 0.0),
        )

    async def _metrics(self) -> dict[str, float]:
        async with rpc.open_channel(self._master, identity=self._identity) as channel:
            stub = operator_pb2_grpc.OperatorServiceStub(channel)
            response = await stub.Execute(op.Call(type=op.Call.GET_METRICS))
            return {metric.name: metric.value for metric in response.get_metrics.metrics}


class MesosLoadGenerator(LoadGenerator):
    """A `LoadGenerator` that speaks the protocols of Apache Mesos."""

    async def _connect(self, *, agents: bool) -> Connection:
        link = (AgentLink if agents else SchedulerLink)(self._master, self._world)
        await link.start()
        self._connections.append(link)
        return link

    async def _metrics(self) -> dict[str, float]:
        # Apache Mesos has no metrics that correspond to the totals of mesos-py's allocation cycles.
        return {}


if __name__ == "__main__":
    main()
