"""Load generator that measures offer latency with and without polling dashboards.

The cluster is full of idle tasks, except for a few one-slot agents used by a probe framework.
Latency is the time from an agent's terminal update until the probe receives the next offer for that
agent over HTTP. Windows with and without dashboards alternate.
"""

from __future__ import annotations

import asyncio
import gc
import json
import random
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final

import click

from bench.http.load import wait_until
from bench.http.workload import ManualAgent, Scheduler, register
from bench.kit.peers import World
from bench.processes import BenchFailed, cpu_seconds, exit_with_parent
from mesos_py.base.address import Address, parse_address
from mesos_py.http.media import Media

_SEED: Final = 7
_PROBE: Final = "probe"
_FILLER: Final = "fill"
_POLLERS_EXIT_TIMEOUT_S: Final = 30.0


@dataclass(frozen=True)
class DashboardLoad:
    """Workload parameters of the dashboard measurement."""

    agents: int = 200
    tasks_per_agent: int = 25
    clients: int = 20
    every_s: float = 0.2
    # Whether clients accept gzip, as browsers and most libraries do.
    packed: bool = True
    # Number of probe agents, and the range of probe task durations.
    probes: int = 4
    task_s: tuple[float, float] = (0.03, 0.09)
    # Number of window pairs.
    rounds: int = 6
    window_s: float = 7.0
    # Unmeasured time at the start of each window.
    settle_s: float = 0.7


class Probe(Scheduler):
    """A scheduler that runs a short task on every offer and times the following offer."""

    def __init__(self, agents: list[ManualAgent], task_s: tuple[float, float]) -> None:
        super().__init__(_PROBE, 1)
        self._agents = agents
        self._task_s = task_s
        self._rng = random.Random(_SEED)
        self.launching = True
        self.ended_s: dict[str, float] = {}
        self.latencies_ms: list[float] = []

    def accept(self, offer: dict[str, Any]) -> dict[str, Any]:
        ended_s = self.ended_s.pop(offer["agent_id"]["value"], None)
        if ended_s is not None:
            self.latencies_ms.append((time.monotonic() - ended_s) * 1e3)
        return super().accept(offer)

    def on_update(self, status: dict[str, Any]) -> None:
        if status["state"] == "TASK_RUNNING":
            agent_id, task_id = status["agent_id"]["value"], status["task_id"]["value"]
            after_s = self._rng.uniform(*self._task_s)
            asyncio.get_running_loop().call_later(after_s, self._end, agent_id, task_id)

    def _end(self, agent_id: str, task_id: str) -> None:
        agent = next(each for each in self._agents if each.id == agent_id)
        self.ended_s[agent_id] = time.monotonic()
        agent.finish(task_id)


@click.command()
@click.option("--grpc", required=True, help="gRPC address of the master.")
@click.option("--http", required=True, help="HTTP address of the master.")
@click.option("--pid", type=int, required=True, help="PID of the master.")
@click.option("--polled", required=True, help="Workload parameters as JSON.")
@click.option("--out", type=click.Path(path_type=Path), required=True)
@click.pass_obj
def main(
    kind: type[LoadGenerator] | None, /, *, grpc: str, http: str, pid: int, polled: str, out: Path
) -> None:
    """Measure offer latency with and without dashboards."""
    gc.freeze()
    gc.disable()
    generator = (kind or LoadGenerator)(
        parse_address(grpc, "--grpc"),
        parse_address(http, "--http"),
        pid,
        DashboardLoad(**json.loads(polled)),
    )
    out.write_text(json.dumps(asyncio.run(generator.run())))


def start_piped(argv: list[str]) -> subprocess.Popen[bytes]:
    """Start a child process with pipes for stdin and stdout."""
    return subprocess.Popen(
        argv,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        preexec_fn=exit_with_parent,  # noqa: PLW1509 (no threads here)
    )


class LoadGenerator:
    """The agents, the two frameworks and the process that runs the clients."""

    def __init__(self, grpc: Address, http: Address, pid: int, polled: DashboardLoad) -> None:
        self._grpc, self.http, self._pid = grpc, http, pid
        self.load = polled
        self._windows: list[dict[str, Any]] = []

    async def run(self) -> dict[str, Any]:
        polled = self.load
        world = World()
        fill = await self._fill(World(errors=world.errors))
        agents = await self._register_agents(world, polled.agents, polled.probes, slots=1)
        probe = Probe(agents, polled.task_s)
        await probe.subscribe(self.http, Media.JSON, role=_PROBE)
        await wait_until(lambda: probe.updates >= 3 * polled.probes, probe.error)
        pollers = await self.start_clients()
        assert pollers.stdin is not None
        for _ in range(polled.rounds):
            for on in (False, True):
                await self._window(probe, pollers.stdin, on)
        payload, _ = pollers.communicate(timeout=_POLLERS_EXIT_TIMEOUT_S)
        if error := probe.error() or fill.error() or next(iter(world.errors), ""):
            raise BenchFailed(error)
        return {"windows": self._windows, "pages": json.loads(payload)}

    async def start_clients(self) -> subprocess.Popen[bytes]:
        """Start a process that follows the protocol of `bench.http.pollers`."""
        polled = self.load
        argv = [sys.executable, "-m", "bench.http.pollers", "--http", str(self.http)]
        argv += ["--clients", str(polled.clients), "--every-s", str(polled.every_s)]
        argv += ["--packed" if polled.packed else "--plain"]
        return start_piped(argv)

    async def _fill(self, world: World) -> Scheduler:
        """Register the background agents and fill them with tasks."""
        polled = self.load
        slots = polled.tasks_per_agent
        await self._register_agents(world, 0, polled.agents, slots)
        fill = Scheduler(_FILLER, slots)
        fill.launching = True
        await fill.subscribe(self.http, Media.JSON, role=_FILLER)
        tasks = polled.agents * slots
        await wait_until(lambda: fill.launched == tasks, fill.error)
        fill.send_call("SUPPRESS")
        await wait_until(lambda: fill.updates == tasks, fill.error)
        return fill

    async def _register_agents(
        self, world: World, first: int, count: int, slots: int
    ) -> list[ManualAgent]:
        agents = [ManualAgent(world, first + number, slots) for number in range(count)]
        await register(agents, self._grpc)
        await wait_until(
            lambda: world.registered == len(agents), lambda: next(iter(world.errors), "")
        )
        return agents

    async def _window(self, probe: Probe, pollers: IO[bytes], on: bool) -> None:
        polled = self.load
        pollers.write(b"on\n" if on else b"off\n")
        pollers.flush()
        await asyncio.sleep(polled.settle_s)
        probe.latencies_ms = []
        cpu_s, start_s = cpu_seconds([self._pid]), time.monotonic()
        await asyncio.sleep(polled.window_s)
        await wait_until(lambda: bool(probe.latencies_ms), probe.error)
        # Swap the list so that later samples are not added to this window.
        latencies_ms, probe.latencies_ms = probe.latencies_ms, []
        window = {"on": on, "seconds": time.monotonic() - start_s, "took_ms": latencies_ms}
        self._windows.append({**window, "cpu_s": cpu_seconds([self._pid]) - cpu_s})


if __name__ == "__main__":
    main()
