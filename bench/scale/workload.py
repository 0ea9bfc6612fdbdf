"""The scale workload: timed tasks that keep the cluster full, and a probe framework."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from bench.kit.peers import Agent, Framework, World
from bench.processes import BenchFailed
from mesos_py.model.task_states import (
    TASK_FINISHED,
    TASK_RUNNING,
)
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

SEED: Final = 5
# Resolution of the timer wheel.
TICK_S: Final = 0.02
MIN_TASK_S: Final = 1.0
PROBE_ROLE: Final = "probe"


@dataclass(frozen=True)
class Load:
    """Workload parameters of the scale benchmark."""

    agents: int
    frameworks: int = 200
    roles: int = 20
    # Tasks per agent.
    slots: int = 2
    task_s: float = 30.0
    task_sd_s: float = 10.0
    # Agents per connection.
    together: int = 250
    # Whether connections use mutual TLS, on a master with authorization.
    tls: bool = False
    probes: int = 20
    probe_s: float = 10.0
    # Probing starts `settle_s` after the cluster is full or `fill_within_s` has passed.
    fill_within_s: float = 90.0
    settle_s: float = 10.0
    register_within_s: float = 300.0
    probe_within_s: float = 60.0

    @property
    def rate(self) -> float:
        """The tasks per second that keep every slot busy."""
        return self.agents * self.slots / self.task_s

    def at_rate(self, rate: int) -> Load:
        """Return this load with the task durations at which a full cluster runs `rate` tasks/s."""
        factor = self.rate / rate
        # Many durations would otherwise be raised to MIN_TASK_S, which lowers the rate.
        if self.task_s * factor < 2 * MIN_TASK_S:
            most = math.floor(self.agents * self.slots / (2 * MIN_TASK_S))
            raise BenchFailed(f"--rate must be at most {most} with {self.agents} agents")
        return replace(
            self,
            task_s=self.task_s * factor,
            task_sd_s=self.task_sd_s * factor,
            fill_within_s=self.fill_within_s * max(1.0, factor),
        )


class TimerWheel:
    """A timer wheel that uses one event loop timer for all callbacks due in the same tick."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._slots: dict[int, list[tuple[Callable[..., None], Any]]] = {}

    def call_in(self, seconds: float, callback: Callable[[Any], None], argument: Any) -> None:
        tick = math.ceil((self._loop.time() + seconds) / TICK_S)
        slot = self._slots.get(tick)
        if slot is None:
            slot = self._slots[tick] = []
            self._loop.call_at(tick * TICK_S, self._fire, tick)
        slot.append((callback, argument))

    def _fire(self, tick: int) -> None:
        for callback, argument in self._slots.pop(tick):
            callback(argument)


class SleepAgent(Agent):
    """An agent that emulates `sleep N` tasks with timers."""

    def __init__(self, world: World, number: int, slots: int, wheel: TimerWheel) -> None:
        super().__init__(world, number, slots)
        self._wheel = wheel

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        framework_id, task_id = framework.id.value, task.task_id.value
        self.send_update(framework_id, task_id, TASK_RUNNING)
        duration_s = float(task.command.value.removeprefix("sleep "))
        self._wheel.call_in(duration_s, self._finish, (framework_id, task_id))
        self.world.running += 1

    def _finish(self, ids: tuple[str, str]) -> None:
        self.world.running -= 1
        self.world.finished += 1
        self.send_update(*ids, TASK_FINISHED)


class SleepFramework(Framework):
    """A framework whose task durations are normally distributed."""

    sends_id = False

    def __init__(self, world: World, name: str, role: str, load: Load) -> None:
        super().__init__(world, name, role)
        self._load = load
        # The first tasks are randomly shortened to spread completions evenly over time.
        self._to_shorten = load.agents * load.slots / max(1, load.frameworks)

    def send(self, calls: Any) -> None:
        self.world.entries["framework out"] += len(calls.calls)
        super().send(calls)

    def next_command(self) -> str:
        rng = self.world.rng
        seconds = max(MIN_TASK_S, rng.gauss(self._load.task_s, self._load.task_sd_s))
        if self._to_shorten > 0:
            self._to_shorten -= 1
            seconds *= rng.random()
        return f"sleep {seconds:.2f}"


class Durations:
    """The source of task durations for all frameworks, which keeps the completion rate even.

    A task that replaces a finished one gets a full duration. Any other task fills a new slot, and
    gets a random part of a duration, as if the cluster had been running for a long time.
    """

    def __init__(self, world: World, load: Load) -> None:
        self._world = world
        self._load = load
        self._replaced = 0

    def next_s(self) -> float:
        rng, mean_s, sd_s = self._world.rng, self._load.task_s, self._load.task_sd_s
        seconds = max(MIN_TASK_S, rng.gauss(mean_s, sd_s))
        if self._replaced < self._world.finished:
            self._replaced += 1
            return seconds
        # Long tasks are more likely to be running at a given moment, which raises the mean.
        return (seconds + sd_s**2 / mean_s) * rng.random()


class SteadyFramework(SleepFramework):
    """A framework that takes its task durations from a source that all frameworks share."""

    def __init__(self, world: World, number: int, load: Load, durations: Durations) -> None:
        super().__init__(world, f"framework-{number}", f"role-{number % load.roles}", load)
        self._durations = durations

    def next_command(self) -> str:
        return f"sleep {self._durations.next_s():.2f}"


class Probe(SleepFramework):
    """A framework that runs and times one task at a time."""

    def __init__(self, world: World, load: Load) -> None:
        super().__init__(world, "probe", PROBE_ROLE, load)
        self._task_id = ""
        self._pending_command = ""
        self._timestamps: dict[str, float] = {}
        self._finished = asyncio.Event()

    async def run(self, seconds: float, timeout_s: float) -> dict[str, float]:
        """Run one task and return the seconds until it was offered, running and finished.

        Raises TimeoutError if the task is delayed by more than `timeout_s`.
        """
        self._pending_command, self._timestamps = f"sleep {seconds:.2f}", {}
        self._finished.clear()
        start_s = time.monotonic()
        self.send(sched.Calls(calls=[sched.Call(type=sched.Call.REVIVE)]))
        async with asyncio.timeout(seconds + timeout_s):
            await self._finished.wait()
        return {name: at_s - start_s for name, at_s in self._timestamps.items()}

    def on_offers(self, offers: Sequence[pb.Offer], replies: sched.Calls) -> None:
        unused = list(offers)
        if self._pending_command:
            self._timestamps["offered"] = time.monotonic()
            (self._task_id,) = self.accept(unused.pop(), [self._pending_command], replies)
            self._pending_command = ""
            self.add_call(replies, sched.Call.SUPPRESS)
        if unused:
            decline = self.add_call(replies, sched.Call.DECLINE).decline
            decline.offer_ids.extend(offer.id for offer in unused)

    def on_update(self, status: pb.TaskStatus, replies: sched.Calls) -> None:
        super().on_update(status, replies)
        if status.task_id.value == self._task_id:
            name = {TASK_RUNNING: "running", TASK_FINISHED: "finished"}[status.state]
            self._timestamps[name] = time.monotonic()
            if status.state == TASK_FINISHED:
                self._finished.set()
