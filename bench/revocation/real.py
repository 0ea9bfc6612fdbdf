"""The revocation scenarios on a real master and agent, in accelerated time.

All durations, including the master's flags, are divided by `scale`. Tasks run `sleep`.
"""

from __future__ import annotations

import asyncio
import itertools
from abc import abstractmethod
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final

from bench.processes import BenchFailed, Processes
from bench.revocation.scenario import GREEDY_S, REACTIVE_S, SLOTS, TaskRun, Trace, Workload
from mesos_py.builders.tasks import command_task
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, is_terminal
from mesos_py.resources import Resources
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.scheduler.needs import Need
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Event

SLOT: Final = Resources.of(cpus=1, mem=64)
AGENT: Final = f"cpus:{SLOTS};mem:{64 * SLOTS}"
# Unscaled values of --revocation-patience and --revocation-hold.
PATIENCE_S: Final = 1.0
HOLD_S: Final = 30.0
CONNECT_S: Final = 20.0
# Real time to start a task, reap it and report its end, which does not scale. Tasks sleep this much
# less, because the reactive framework saturates its slots and longer tasks would queue up.
LAUNCH_S: Final = 0.075


@dataclass(frozen=True)
class Mode:
    """Whether a run uses revocation and declared needs, and whether it has a greedy framework."""

    name: str
    revocation: bool
    greedy: bool


MODES: Final = (
    Mode("with revocation", True, True),
    Mode("without", False, True),
    Mode("alone", True, False),
)


def start(running: Processes, name: str, mode: Mode, scale: float) -> str:
    """Start a master and an agent and return the master's address."""
    _, address = running.daemon(
        f"master-{name}",
        *([] if mode.revocation else ["--revocation=off"]),
        "--revocation-grace=0s",
        f"--revocation-patience={PATIENCE_S / scale:g}s",
        f"--revocation-interval={PATIENCE_S / scale:g}s",
        f"--revocation-hold={HOLD_S / scale:g}s",
    )
    running.daemon(
        f"agent-{name}", "--master", address, "--resources", AGENT, "--tasks-on-exit=end"
    )
    return address


@dataclass
class _Run:
    """The scaled clock and trace of one run; `begin` starts the clock."""

    scale: float
    trace: Trace = field(default_factory=Trace)
    began_s: float | None = None
    begun: asyncio.Event = field(default_factory=asyncio.Event)

    def begin(self) -> None:
        if self.began_s is None:
            self.began_s = asyncio.get_running_loop().time()
            self.begun.set()

    def now_s(self) -> float:
        assert self.began_s is not None, "the run has not started"
        return (asyncio.get_running_loop().time() - self.began_s) * self.scale

    async def until(self, at_s: float) -> None:
        await asyncio.sleep(max(0.0, (at_s - self.now_s()) / self.scale))


class _Framework:
    """A framework that launches tasks of a fixed duration."""

    def __init__(self, run: _Run, client: SchedulerClient, name: str, task_s: float) -> None:
        self.run = run
        self.client = client
        self.name = name
        self._argv = ["/bin/sleep", f"{task_s / run.scale - LAUNCH_S:g}"]
        self._numbers = itertools.count(1)
        # Task ID -> (arrival time, start time)
        self.running: dict[str, tuple[float, float]] = {}

    async def serve(self) -> None:
        async for event in self.client:
            if event.type == Event.OFFERS:
                for offer in event.offers.offers:
                    self.offered(offer)
            elif event.type == Event.RESCIND:
                self.rescinded(event.rescind.offer_id.value)
            elif event.type == Event.UPDATE and is_terminal(event.update.status.state):
                self._ended(event.update.status)

    def offered(self, offer: pb.Offer) -> None:
        amounts = {item.name: item.scalar.value for item in offer.resources}
        slots = int(min(amounts.get("cpus", 0) / 1, amounts.get("mem", 0) / 64))
        tasks = []
        for wanted_s in self.select_tasks(slots):
            name = f"{self.name}-{next(self._numbers)}"
            tasks.append(
                command_task(self.name, name, offer, self._argv, resources=SLOT, revocation_cost=0)
            )
            self.running[name] = wanted_s, self.run.now_s()
        self.client.launch_tasks(offer, tasks, filters=5.0 / self.run.scale)

    def _ended(self, status: pb.TaskStatus) -> None:
        wanted_s, start_s = self.running.pop(status.task_id.value)
        if status.reason == pb.TaskStatus.REASON_INVALID_OFFERS:
            # The offer was rescinded just before it was accepted.
            self.on_launch_failed(wanted_s)
            return
        killed = status.state == TASK_KILLED
        if not killed and status.state != TASK_FINISHED:
            raise BenchFailed(f"a task ended with {status}")
        if killed and status.reason != pb.TaskStatus.REASON_CONTAINER_PREEMPTED:
            raise BenchFailed(f"a task was killed for a reason other than preemption: {status}")
        self.run.trace.runs.append(TaskRun(self.name, wanted_s, start_s, self.run.now_s(), killed))
        self.ended()

    def rescinded(self, offer_id: str) -> None:
        """Handle a rescinded offer."""

    @abstractmethod
    def select_tasks(self, slots: int) -> Iterable[float]:
        """Select up to `slots` tasks to launch and return their arrival times."""

    def ended(self) -> None:
        """Handle the end of one of the framework's tasks."""

    def on_launch_failed(self, wanted_s: float) -> None:
        """Handle a task whose launch failed because its offer was rescinded."""


class _Greedy(_Framework):
    def select_tasks(self, slots: int) -> Iterable[float]:
        self.run.begin()
        return [self.run.now_s()] * slots


class _Reactive(_Framework):
    def __init__(
        self, run: _Run, client: SchedulerClient, workload: Workload, scenario: str, needs: bool
    ) -> None:
        super().__init__(run, client, "reactive", REACTIVE_S)
        self._workload = workload
        self._arrivals = list(workload.arrivals(scenario))
        self._needs = needs
        self._needed = 0
        self._waiting: list[float] = []
        # Offers held for upcoming tasks, up to the declared need.
        self._held_offers: dict[str, pb.Offer] = {}
        self.done = asyncio.Event()

    def offered(self, offer: pb.Offer) -> None:
        if self._needs and not self._waiting and self._arrivals and self._below_need():
            self._held_offers[offer.id.value] = offer
        else:
            super().offered(offer)

    def _below_need(self) -> bool:
        held = sum(
            item.scalar.value
            for offer in self._held_offers.values()
            for item in offer.resources
            if item.name == "cpus"
        )
        return len(self.running) + held < self._needed

    def rescinded(self, offer_id: str) -> None:
        self._held_offers.pop(offer_id, None)

    async def arrive(self) -> None:
        """Queue each task at its scheduled arrival time."""
        await self.run.begun.wait()
        while self._arrivals:
            at_s = self._arrivals[0]
            await self.run.until(at_s)
            while self._arrivals and self._arrivals[0] == at_s:
                self._waiting.append(self._arrivals.pop(0))
            wanted = min(self._workload.need, len(self.running) + len(self._waiting))
            self._set_need(max(self._needed, wanted))
            held, self._held_offers = self._held_offers, {}
            for offer in held.values():
                super().offered(offer)
            self.client.set_needs_offers(True)

    def select_tasks(self, slots: int) -> Iterator[float]:
        # Stay within the guaranteed share; tasks beyond it could be revoked.
        headroom = int(self.client.guaranteed_share().scalar("cpus")) - len(self.running)
        for _ in range(min(slots, len(self._waiting), max(0, headroom))):
            yield self._waiting.pop(0)

    def on_launch_failed(self, wanted_s: float) -> None:
        self._waiting.insert(0, wanted_s)
        self.client.set_needs_offers(True)

    def ended(self) -> None:
        if not self._arrivals:
            # Never raise the need here, even if tasks have queued up.
            self._set_need(min(self._needed, len(self.running) + len(self._waiting)))
            if not self.running and not self._waiting:
                self.done.set()

    def _set_need(self, needed: int) -> None:
        self._needed = needed
        if self._needs:
            needs = [Need("waiting tasks", SLOT, needed)] if needed else []
            self.client.request_resources(needs)


@asynccontextmanager
async def _client(name: str, address: str) -> AsyncIterator[SchedulerClient]:
    info = pb.FrameworkInfo(name=name, roles=[name])
    info.capabilities.add(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
    async with SchedulerClient(info, address, connect_timeout_s=CONNECT_S) as client:
        yield client


async def run_scenario(
    address: str, scenario: str, workload: Workload, mode: Mode, scale: float
) -> Trace:
    """Run one scenario against the master at `address` and return its trace."""
    run = _Run(scale)
    last_s = max(workload.arrivals(scenario))
    async with (
        asyncio.timeout((last_s + 20 * REACTIVE_S + GREEDY_S) / scale + CONNECT_S),
        _client("reactive", address) as reactive_client,
        _client("greedy", address) as greedy_client,
    ):
        reactive = _Reactive(run, reactive_client, workload, scenario, mode.revocation)
        greedy = _Greedy(run, greedy_client, "greedy", GREEDY_S)
        if not mode.greedy:
            greedy_client.set_needs_offers(False)
            run.begin()
        async with asyncio.TaskGroup() as group:
            parts = [group.create_task(reactive.serve()), group.create_task(reactive.arrive())]
            if mode.greedy:
                parts.append(group.create_task(greedy.serve()))
            await reactive.done.wait()
            for part in parts:
                part.cancel()
    return run.trace
