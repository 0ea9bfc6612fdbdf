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

from bench.http.load import until
from bench.http.workload import ManualAgent, Scheduler, register
from bench.kit.peers import World
from bench.processes import BenchFailed, cpu_seconds, end_with_parent
from mesos_py.base.address import Address, parse_address
from mesos_py.http.media import Media

_SEED: Final = 7
_PROBE: Final = "probe"
_LAUNCH: Final = "fill"
_POLLERS_END_WITHIN_S: Final = 30.0


@dataclass(frozen=True)
class Polled:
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

    def __init__(self, hosts: list[ManualAgent], task_s: tuple[float, float]) -> None:
        super().__init__(_PROBE, 1)
        self._hosts = hosts
        self._task_s = task_s
        self._chance = random.Random(_SEED)
        self.launching = True
        self.ended_s: dict[str, float] = {}
        self.took_ms: list[float] = []

    def accept(self, offer: dict[str, Any]) -> dict[str, Any]:
        ended_s = self.ended_s.pop(offer["agent_id"]["value"], None)
        if ended_s is not None:
            self.took_ms.append((time.monotonic() - ended_s) * 1e3)
        return super().accept(offer)

    def updated(self, status: dict[str, Any]) -> None:
        if status["state"] == "TASK_RUNNING":
            agent_id, task_id = status["agent_id"]["value"], status["task_id"]["value"]
            after_s = self._chance.uniform(*self._task_s)
            asyncio.get_running_loop().call_later(after_s, self._end, agent_id, task_id)

    def _end(self, agent_id: str, task_id: str) -> None:
        host = next(each for each in self._hosts if each.id == agent_id)
        self.ended_s[agent_id] = time.monotonic()
        host.finish(task_id)


@click.command()
@click.option("--grpc", required=True, help="gRPC address of the master.")
@click.option("--http", required=True, help="HTTP address of the master.")
@click.option("--pid", type=int, required=True, help="PID of the master.")
@click.option("--polled", required=True, help="Workload parameters as JSON.")
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(grpc: str, http: str, pid: int, polled: str, out: Path) -> None:
    """Measure offer latency with and without dashboards."""
    gc.freeze()
    gc.disable()
    played = _Played(
        parse_address(grpc, "--grpc"),
        parse_address(http, "--http"),
        pid,
        Polled(**json.loads(polled)),
    )
    out.write_text(json.dumps(asyncio.run(played.play())))


class _Played:
    def __init__(self, grpc: Address, http: Address, pid: int, polled: Polled) -> None:
        self._grpc, self._http, self._pid = grpc, http, pid
        self._polled = polled
        self._windows: list[dict[str, Any]] = []

    async def play(self) -> dict[str, Any]:
        polled = self._polled
        fill = await self._fill()
        world = World()
        hosts = await self._register_agents(world, polled.agents, polled.probes, slots=1)
        probe = Probe(hosts, polled.task_s)
        await probe.subscribe(self._http, Media.JSON, role=_PROBE)
        await until(lambda: probe.updates >= 3 * polled.probes, probe.trouble)
        pollers = self._pollers()
        assert pollers.stdin is not None
        for _ in range(polled.rounds):
            for on in (False, True):
                await self._window(probe, pollers.stdin, on)
        told, _ = pollers.communicate(timeout=_POLLERS_END_WITHIN_S)
        if trouble := probe.trouble() or fill.trouble() or next(iter(world.errors), ""):
            raise BenchFailed(trouble)
        return {"windows": self._windows, "pages": json.loads(told)}

    def _pollers(self) -> subprocess.Popen[bytes]:
        polled = self._polled
        argv = [sys.executable, "-m", "bench.http.pollers", "--http", str(self._http)]
        argv += ["--clients", str(polled.clients), "--every-s", str(polled.every_s)]
        argv += ["--packed" if polled.packed else "--plain"]
        return subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            preexec_fn=end_with_parent,  # noqa: PLW1509 (no threads here)
        )

    async def _fill(self) -> Scheduler:
        """Register the background agents and fill them with tasks."""
        polled = self._polled
        slots = polled.tasks_per_agent
        await self._register_agents(World(), 0, polled.agents, slots)
        fill = Scheduler(_LAUNCH, slots)
        fill.launching = True
        await fill.subscribe(self._http, Media.JSON, role=_LAUNCH)
        tasks = polled.agents * slots
        await until(lambda: fill.launched == tasks, fill.trouble)
        fill.say("SUPPRESS")
        await until(lambda: fill.updates == tasks, fill.trouble)
        return fill

    async def _register_agents(
        self, world: World, first: int, count: int, slots: int
    ) -> list[ManualAgent]:
        hosts = [ManualAgent(world, first + number, slots) for number in range(count)]
        await register(hosts, self._grpc)
        await until(lambda: world.registered == len(hosts), lambda: next(iter(world.errors), ""))
        return hosts

    async def _window(self, probe: Probe, pollers: IO[bytes], on: bool) -> None:
        polled = self._polled
        pollers.write(b"on\n" if on else b"off\n")
        pollers.flush()
        await asyncio.sleep(polled.settle_s)
        probe.took_ms = []
        cpu_s, began_s = cpu_seconds([self._pid]), time.monotonic()
        await asyncio.sleep(polled.window_s)
        await until(lambda: bool(probe.took_ms), probe.trouble)
        # Swap the list so that later samples are not added to this window.
        took_ms, probe.took_ms = probe.took_ms, []
        window = {"on": on, "seconds": time.monotonic() - began_s, "took_ms": took_ms}
        self._windows.append({**window, "cpu_s": cpu_seconds([self._pid]) - cpu_s})


if __name__ == "__main__":
    main()
