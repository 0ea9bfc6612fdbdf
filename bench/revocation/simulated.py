"""The revocation scenarios on the real master core, in virtual time.

Messages and kills take no time. The allocation window and offer timeouts are disabled, so the
results depend only on the allocation and revocation policy.
"""

from __future__ import annotations

import heapq
import itertools
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from bench.kit.peers import Agent, Framework, Peer, World, slots_in
from bench.processes import BenchFailed
from bench.revocation.scenario import GREEDY_S, REACTIVE_S, SLOTS, TaskRun, Trace, Workload
from master.core.master import Master
from master.core.state.cluster import Options
from mesos_py.allocation import Allocator, AllocatorOptions
from mesos_py.base.clock import Now
from mesos_py.base.ids import MasterIds
from mesos_py.model.task_states import (
    TASK_FINISHED,
    TASK_KILLED,
    TASK_RUNNING,
    TaskState,
)
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

SLOT: Final = Resources.of(cpus=1, mem=64)
# Priorities of simultaneous events: arrivals come first.
ARRIVAL, OTHER = range(2)


def options(*, revocation: bool) -> AllocatorOptions:
    """Return the default allocator options with revocation enabled or disabled."""
    return AllocatorOptions() if revocation else AllocatorOptions(victims="off")


class Simulation:
    """A discrete-event loop for one run, which also serves as the core's outbox.

    Args:
        allocator: The allocator under test.
        needs: Whether the reactive framework declares its needs.
        grace_s: Time between a revocation request and the kill.
        response_s: Time that frameworks take to respond to an offer.
    """

    def __init__(
        self, allocator: Allocator, needs: bool, grace_s: float = 0.0, response_s: float = 0.0
    ) -> None:
        self.needs = needs
        self.response_s = response_s
        self.now_s = 0.0
        self.trace = Trace()
        self.world = World()
        settings = Options(allocation_window_s=0, offer_timeout_s=0, revocation_grace_s=grace_s)
        ids = MasterIds("master", self.world.uuid)
        self._core = Master(settings, pb.MasterInfo(id="master"), ids, self, allocator)
        # A peer's index is its link number.
        self._peers: list[Peer] = []
        self._events: deque[tuple[int, Any]] = deque()
        self._timers: list[tuple[float, int, int, Callable[[], None]]] = []
        self._sequence = itertools.count()

    def run(self, scenario: str, workload: Workload, *, greedy: bool = True) -> Trace:
        """Run a scenario until the last reactive task ends and return its trace."""
        self.connect(_Agent(self))
        if greedy:
            self.connect(_Framework(self, "greedy", GREEDY_S))
        arrivals = list(workload.arrivals(scenario))
        reactive = _Reactive(self, workload.need, arrivals[-1])
        for at_s in arrivals:
            self.call_at(at_s, reactive.arrive, ARRIVAL)
        while self.now_s <= arrivals[-1] or reactive.demand:
            deadline_s = self._core.next_deadline_s()
            assert deadline_s is not None, "the agent ping timer is always set"
            # The core catches up after each event, so it reallocates one task's resources before
            # the next task ends.
            if deadline_s > self.now_s and self._timers and self._timers[0][0] <= deadline_s:
                self.now_s, _, _, callback = heapq.heappop(self._timers)
                callback()
            else:
                self.now_s = max(self.now_s, deadline_s)
                self._core.tick(Now(self.now_s, self.now_s))
            self._deliver()
            if self.world.errors:
                raise BenchFailed(self.world.errors[0])
        return self.trace

    def call_at(self, at_s: float, callback: Callable[[], None], priority: int = OTHER) -> None:
        heapq.heappush(self._timers, (at_s, priority, next(self._sequence), callback))

    def connect(self, peer: Peer) -> None:
        self._peers.append(peer)
        self.submit(peer, peer.first_message())
        self._deliver()

    def submit(self, peer: Peer, batch: Any) -> None:
        """Pass a peer's batch of calls to the core."""
        handle = self._core.agent_call if isinstance(peer, Agent) else self._core.framework_call
        for call in batch.calls:
            handle(self._peers.index(peer), call, Now(self.now_s, self.now_s))

    def _deliver(self) -> None:
        while self._events:
            link, event = self._events.popleft()
            replies = self._peers[link].handle([event])
            if replies is not None:
                self.submit(self._peers[link], replies)

    def to_framework(self, link: int, event: sched.Event) -> None:
        self._events.append((link, event))

    def to_agent(self, link: int, event: agent_pb2.Event) -> None:
        self._events.append((link, event))

    def close(self, link: int, reason: str) -> None:
        self.world.report_error(f"the master closed link {link}: {reason}")

    def dropped(self, reason: str, **ids: object) -> None:
        self.world.report_error(f"the master dropped an input: {reason} {ids}")

    def store(self, number: int, changes: Mapping[str, bytes | None]) -> None:
        """Do nothing; the simulated master has no durable registry."""

    def newer_epoch(self, epoch: int) -> None:
        """Do nothing; the simulation has only one master."""


class _Agent(Agent):
    """An agent that runs `sleep N` tasks in virtual time."""

    def __init__(self, simulation: Simulation) -> None:
        super().__init__(simulation.world, 0, SLOTS)
        self._simulation = simulation
        # Task ID -> framework ID
        self._tasks: dict[str, str] = {}

    def resources(self) -> Resources:
        # No task uses the disk, so it is part of every offer.
        return Resources.of(cpus=SLOTS, mem=64 * SLOTS, disk=1000)

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        task_id = task.task_id.value
        self._tasks[task_id] = framework.id.value
        replies.append(self.make_update(framework.id.value, task_id, TASK_RUNNING))
        end_s = self._simulation.now_s + float(task.command.value.removeprefix("sleep "))
        self._simulation.call_at(end_s, partial(self._end, task_id, TASK_FINISHED))

    def on_other(self, event: agent_pb2.Event) -> None:
        if event.type == agent_pb2.Event.KILL_TASK:
            self._end(event.kill_task.task_id.value, TASK_KILLED)
        else:
            super().on_other(event)

    def _end(self, task_id: str, state: TaskState.ValueType) -> None:
        if task_id in self._tasks:
            call = self.make_update(self._tasks.pop(task_id), task_id, state)
            self._simulation.submit(self, agent_pb2.Calls(calls=[call]))


class _Framework(Framework):
    """A greedy framework that adds its tasks to the trace and never releases any voluntarily."""

    task_template = pb.TaskInfo(name="bench", resources=SLOT.to_proto(), revocation_cost=0)

    def __init__(self, simulation: Simulation, name: str, task_s: float) -> None:
        super().__init__(simulation.world, name, name)
        self._simulation = simulation
        self._command = f"sleep {task_s}"
        self._offers: dict[str, pb.Offer] = {}
        # Task ID -> (arrival time, start time)
        self._running: dict[str, tuple[float, float]] = {}

    def on_offers(self, offers: Sequence[pb.Offer], replies: sched.Calls) -> None:
        for offer in offers:
            self._offers[offer.id.value] = offer
            if delay_s := self._simulation.response_s:
                respond = partial(self._respond, offer.id.value)
                self._simulation.call_at(self._simulation.now_s + delay_s, respond)
            else:
                self._respond(offer.id.value)

    def on_rescind(self, offer_id: str) -> None:
        self._offers.pop(offer_id, None)

    def on_update(self, status: pb.TaskStatus, replies: sched.Calls) -> None:
        super().on_update(status, replies)
        if status.state != TASK_RUNNING:
            times = self._running.pop(status.task_id.value)
            killed = status.state == TASK_KILLED
            self._simulation.trace.runs.append(
                TaskRun(self.name, *times, self._simulation.now_s, killed)
            )

    def on_task_failed(self, status: pb.TaskStatus) -> None:
        if status.state != TASK_KILLED:
            super().on_task_failed(status)

    def on_other(self, event: sched.Event) -> None:
        """Ignore inverse offers and confirmations of needs."""

    def _respond(self, offer_id: str) -> None:
        offer = self._offers.pop(offer_id, None)
        if offer is None:
            return  # rescinded
        arrivals, calls = self._select_tasks(slots_in(offer)), sched.Calls()
        task_ids = self.accept(offer, [self._command] * len(arrivals), calls)
        for task_id, arrival_s in zip(task_ids, arrivals, strict=True):
            self._running[task_id] = (arrival_s, self._simulation.now_s)
        self._simulation.submit(self, calls)

    def _select_tasks(self, slots: int) -> list[float]:
        """Select up to `slots` tasks to launch and return their arrival times."""
        return [self._simulation.now_s] * slots


class _Reactive(_Framework):
    """A framework that launches tasks as they arrive and holds offers up to its declared need."""

    def __init__(self, simulation: Simulation, max_need: int, last_arrival_s: float) -> None:
        # The load saturates the framework's slots, so longer tasks would queue up.
        super().__init__(simulation, "reactive", REACTIVE_S - simulation.response_s)
        self._max_need = max_need
        self._last_arrival_s = last_arrival_s
        self._need = 0
        self._waiting: list[float] = []
        self._held: list[str] = []

    @property
    def demand(self) -> int:
        """The number of running and waiting tasks."""
        return len(self._running) + len(self._waiting)

    def arrive(self) -> None:
        """Queue a new task, subscribing if it is the first."""
        if not self.id:
            self._simulation.connect(self)
        self._waiting.append(self._simulation.now_s)
        self._set_need(max(self._need, min(self._max_need, self.demand)))
        held, self._held = self._held, []
        for offer_id in held:
            self._respond(offer_id)
        self._simulation.submit(self, sched.Calls(calls=[sched.Call(type=sched.Call.REVIVE)]))

    def on_update(self, status: pb.TaskStatus, replies: sched.Calls) -> None:
        super().on_update(status, replies)
        if self._simulation.now_s > self._last_arrival_s:
            self._set_need(min(self._need, self.demand))

    def _set_need(self, slots: int) -> None:
        if not self._simulation.needs or slots == self._need:
            return
        self._need = slots
        requests = [pb.Request(resources=SLOT.to_proto(), count=slots)] if slots else []
        call = sched.Call(type=sched.Call.REQUEST, request=sched.Call.Request(requests=requests))
        self._simulation.submit(self, sched.Calls(calls=[call]))

    def _respond(self, offer_id: str) -> None:
        held = sum(slots_in(offer) for key, offer in self._offers.items() if key in self._held)
        expects_more = self._simulation.now_s < self._last_arrival_s
        if expects_more and not self._waiting and len(self._running) + held < self._need:
            self._held.append(offer_id)
        else:
            super()._respond(offer_id)

    def _select_tasks(self, slots: int) -> list[float]:
        selected, self._waiting = self._waiting[:slots], self._waiting[slots:]
        return selected
