"""Load generator that measures event rates, with one scheduler at a time.

Each scheduler first declines offers as fast as it can. It then fills the cluster and acknowledges a
continuous stream of status updates. Both phases are closed loops that saturate the server.
"""

from __future__ import annotations

import asyncio
import gc
import json
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

import click
import psutil

from bench.http.libprocess import MesosAgents
from bench.http.transports import TRANSPORTS
from bench.http.workload import RepeatingAgent, Scheduler, baseline_request, register
from bench.kit.peers import World
from bench.processes import BenchFailed, cpu_seconds
from mesos_py.base.address import Address, parse_address
from mesos_py.http.media import Media

POLL_S: Final = 0.02
TIMEOUT_S: Final = 60.0


@dataclass(frozen=True)
class RateLoad:
    """Workload parameters of the event rate measurement."""

    agents: int = 200
    slots: int = 4
    rounds: int = 5
    warm_s: float = 0.4
    window_s: float = 1.5


@dataclass(frozen=True)
class Server:
    """The address and PID of a server under test."""

    address: Address
    pid: int


@dataclass(frozen=True)
class Window:
    """The event count and CPU times of one measurement window."""

    server: str
    form: str
    phase: str
    events: int
    seconds: float
    cpu_s: float
    own_cpu_s: float
    # Size of the longest record, and the mean number of events per record.
    record_bytes: int
    record_events: float


@click.command()
@click.option("--grpc", required=True, help="gRPC address of the master.")
@click.option("--http", required=True, help="HTTP address of the master.")
@click.option("--pid", type=int, required=True, help="PID of the master.")
@click.option("--floor", required=True)
@click.option("--floor-pid", type=int, required=True)
@click.option("--mesos", help="Address of an Apache Mesos master to compare with.")
@click.option("--mesos-pid", type=int)
@click.option("--rates", required=True, help="Workload parameters as JSON.")
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(
    *,
    grpc: str,
    http: str,
    pid: int,
    floor: str,
    floor_pid: int,
    mesos: str | None,
    mesos_pid: int | None,
    rates: str,
    out: Path,
) -> None:
    """Measure each transport against the master and the baseline server."""
    # Keep garbage collection pauses out of the measurement.
    gc.freeze()
    gc.disable()
    servers = {"grpc": Server(parse_address(grpc, "--grpc"), pid)}
    servers["http"] = Server(parse_address(http, "--http"), pid)
    servers["floor"] = Server(parse_address(floor, "--floor"), floor_pid)
    if mesos is not None and mesos_pid is not None:
        servers["mesos"] = Server(parse_address(mesos, "--mesos"), mesos_pid)
    generator = _LoadGenerator(servers, RateLoad(**json.loads(rates)))
    asyncio.run(generator.run())
    out.write_text(json.dumps([asdict(each) for each in generator.windows]))


class _LoadGenerator:
    def __init__(self, servers: dict[str, Server], rates: RateLoad) -> None:
        self._servers = servers
        self._rates = rates
        self._repeating = True
        self._world = World()
        self._own_pid = psutil.Process().pid
        self.windows: list[Window] = []

    async def run(self) -> None:
        count, slots = self._rates.agents, self._rates.slots
        agents = [
            RepeatingAgent(self._world, n, slots, lambda: self._repeating) for n in range(count)
        ]
        await register(agents, self._servers["grpc"].address)
        await self._wait_registered(self._world)
        if "mesos" in self._servers:
            world = World(errors=self._world.errors)
            mesos = self._servers["mesos"].address
            await MesosAgents(world, count, slots, mesos, lambda: self._repeating).register()
            await self._wait_registered(world)
        for number in range(self._rates.rounds):
            for name, media in TRANSPORTS.items():
                records = await self._measure_master("master", f"{name} {number}", name, media)
                if media is not None:
                    await self._measure_baseline(name, media, records)
                    if "mesos" in self._servers:
                        await self._measure_master("mesos", f"{name} {number}", name, media)

    async def _wait_registered(self, world: World) -> None:
        await wait_until(lambda: world.registered == self._rates.agents, self._error)

    async def _measure_master(
        self, server_name: str, scheduler_name: str, form: str, media: Media | None
    ) -> dict[str, bytes]:
        """Run all phases against `server_name` ("master" or "mesos") and return sample records."""
        server = self._servers["mesos" if server_name == "mesos" else "http" if media else "grpc"]
        tasks = self._rates.agents * self._rates.slots
        scheduler = Scheduler(scheduler_name, self._rates.slots, revives=server_name == "mesos")
        await scheduler.subscribe(server.address, media)
        await self._window(server_name, form, "offers", scheduler, server)
        scheduler.launching = True
        await self._until(lambda: scheduler.launched == tasks, scheduler)
        scheduler.send_call("SUPPRESS")
        await self._window(server_name, form, "updates", scheduler, server)
        self._repeating = False
        await self._until(lambda: scheduler.finished == tasks, scheduler)
        self._repeating = True
        if "mesos" in self._servers:
            # Offers are still suppressed during this phase.
            await self._measure_reconcile(server_name, form, scheduler, server)
        scheduler.send_call("TEARDOWN")
        # The master confirms the teardown by closing the stream.
        await wait_until(lambda: bool(scheduler.error()), lambda: "")
        scheduler.close()
        return scheduler.records

    async def _measure_baseline(self, form: str, media: Media, records: dict[str, bytes]) -> None:
        server = self._servers["floor"]
        tasks = self._rates.agents * self._rates.slots
        for phase, kind, at_once in (("offers", "OFFERS", 1), ("updates", "UPDATE", tasks)):
            scheduler = Scheduler("floor", self._rates.slots)
            first_call = baseline_request(records["SUBSCRIBED"], records[kind], at_once)
            await scheduler.open(server.address, media, first_call)
            await self._window("floor", form, phase, scheduler, server)
            scheduler.close()

    async def _measure_reconcile(
        self, name: str, form: str, scheduler: Scheduler, server: Server
    ) -> None:
        scheduler.reconcile()
        await self._window(name, form, "answers", scheduler, server)
        scheduler.stop_reconciling()

    async def _window(
        self, name: str, form: str, phase: str, scheduler: Scheduler, server: Server
    ) -> None:
        def count() -> int:
            return scheduler.offers if phase == "offers" else scheduler.updates

        rates = self._rates
        before = count()
        await self._until(lambda: count() > before, scheduler)
        await asyncio.sleep(rates.warm_s)
        events, messages = count(), scheduler.offer_events
        cpu_s, own_s = cpu_seconds([server.pid]), cpu_seconds([self._own_pid])
        start_s = time.monotonic()
        await asyncio.sleep(rates.window_s)
        await self._until(lambda: count() > events, scheduler)
        seconds = time.monotonic() - start_s
        record = scheduler.records["OFFERS" if phase == "offers" else "UPDATE"]
        events = count() - events
        each = events / max(1, scheduler.offer_events - messages) if phase == "offers" else 1.0
        self.windows.append(
            Window(
                name,
                form,
                phase,
                events,
                seconds,
                cpu_seconds([server.pid]) - cpu_s,
                cpu_seconds([self._own_pid]) - own_s,
                len(record),
                each,
            )
        )
        if error := scheduler.error() or self._error():
            raise BenchFailed(f"{name}, {form}, {phase}: {error}")

    async def _until(self, condition: Callable[[], bool], scheduler: Scheduler) -> None:
        await wait_until(condition, lambda: scheduler.error() or self._error())

    def _error(self) -> str:
        return next(iter(self._world.errors), "")


async def wait_until(condition: Callable[[], bool], error: Callable[[], str]) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not condition():
        results = error()
        if not results and time.monotonic() > deadline_s:
            results = f"timed out after {TIMEOUT_S:g} s"
        if results:
            raise BenchFailed(results)
        await asyncio.sleep(POLL_S)


if __name__ == "__main__":
    main()
