"""Run the real master core in virtual time, with simulated agents and no network delay."""

from __future__ import annotations

import itertools
import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from master.core.master import Master
from master.core.state.cluster import Options
from master.core.state.transactions import TransactionLimits
from master.simulator.events import EventLoop
from master.term import ALLOCATORS
from mesos_py.allocation import Allocator, AllocatorOptions, ClaimGate
from mesos_py.base import plugins
from mesos_py.base.clock import Now
from mesos_py.base.ids import MasterIds
from mesos_py.cell.view import CellView, Replica
from mesos_py.errors import InternalError
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TaskState
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import Need, requests_of
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.cell_pb2 import Commit, CommitResult, Rejection, Watch
from mesos_py.v1.scheduler_pb2 import Call, Event

# Heartbeats, pings and filters would only add events.
NEVER_S: Final = 1e15
_OPTIONS: Final = Options(
    offer_timeout_s=0,
    first_offer_timeout_s=0,
    heartbeat_s=NEVER_S,
    agent_ping_s=NEVER_S,
    max_refuse_s=NEVER_S,
    max_completed_tasks=0,
    allocation_window_s=0,
    transactions=TransactionLimits(
        max_claims=2**31, max_rate=0, offer_protection_s=0, update_interval_s=0
    ),
)


def allocator_factory(name: str) -> Callable[[AllocatorOptions], Allocator]:
    """Return the built-in or installed allocator of this name. Raises InvalidValue."""
    factory: Callable[[AllocatorOptions], Allocator]
    factory = plugins.resolve("mesos_py.allocators", ALLOCATORS, name, "--allocator")
    return factory


class VirtualCluster:
    """A master core with simulated agents. This object receives the core's outgoing messages.

    An agent reports one status per task: TASK_FINISHED after the task's duration, or TASK_KILLED as
    soon as the task is killed.

    Attributes:
        durations: The run time of each task, by task ID.
        changed: The agents whose allocations have changed. The caller clears this collection.
        start_wall_s: The wall-clock time at the start of the simulation.
        on_tick: A callback that runs after the core's timers.
    """

    def __init__(self, loop: EventLoop, allocator: str, options: AllocatorOptions) -> None:
        self.loop = loop
        self.start_wall_s = 0.0
        self._killed: set[tuple[int, str, str]] = set()
        self.durations: dict[str, float] = {}
        self.changed: dict[str, None] = {}
        self._numbers = itertools.count(1)
        factory = allocator_factory(allocator)
        info = pb.MasterInfo(id="simulated")
        self.core = Master(_OPTIONS, info, MasterIds("sim", self._uuid), self, factory(options))
        self._agent_ids: dict[int, str] = {}
        self._frameworks: dict[int, VirtualFramework] = {}
        # The core must not be called while it runs, so its output waits here.
        self._deliveries: deque[Callable[[], None]] = deque()
        self._delivering = False
        self._tick_s = math.inf
        self.on_tick: Callable[[], None] = lambda: None

    def _uuid(self) -> bytes:
        return next(self._numbers).to_bytes(16, "big")

    def now(self) -> Now:
        """Return the virtual time."""
        return Now(self.loop.now_s, self.start_wall_s + self.loop.now_s)

    def add_agent(self, resources: Resources, hostname: str = "") -> str:
        """Register an agent and return its ID."""
        link = next(self._numbers)
        call = agent_pb2.Call(type=agent_pb2.Call.REGISTER)
        call.register.protocol_version = _OPTIONS.protocol_version
        info = call.register.agent_info
        info.hostname, info.port = hostname or f"machine-{len(self._agent_ids)}", 5051
        info.resources.extend(resources.to_proto())
        self.core.agent_call(link, call, self.now())
        self._deliver()
        return self._agent_ids[link]

    def attach(self, framework: VirtualFramework) -> int:
        """Open a stream for a framework and return its link."""
        link = next(self._numbers)
        self._frameworks[link] = framework
        return link

    def call(self, link: int, call: Call) -> None:
        """Send a framework's call, and deliver the master's responses."""
        self.core.framework_call(link, call, self.now())
        self._deliver()

    def stop_guarantee_updates(self) -> None:
        """Disable GUARANTEE events, which are only informational and are costly to compute."""
        self.core.cluster.guarantees.muted = True

    def settle(self) -> None:
        """Run the allocation cycles and cell updates that are due now."""
        while (due_s := self.core.next_deadline_s()) is not None and due_s <= self.loop.now_s:
            self.core.tick(self.now())
            self._deliver()

    def _deliver(self) -> None:
        if self._delivering:
            return
        self._delivering = True
        while self._deliveries:
            self._deliveries.popleft()()
        self._delivering = False
        if self._tick_s <= self.loop.now_s:
            return  # The pending tick will look for the next deadline.
        due_s = self.core.next_deadline_s()
        if due_s is not None and due_s < min(self._tick_s, NEVER_S):
            self._tick_s = max(due_s, self.loop.now_s)
            self.loop.at(self._tick_s, self._tick, None)

    def _tick(self, _: None) -> None:
        if self._tick_s <= self.loop.now_s:
            self._tick_s = math.inf
            self.core.tick(self.now())
            self._deliver()
            self.on_tick()

    def _finish(self, task: tuple[int, str, str]) -> None:
        if task in self._killed:
            self._killed.remove(task)
        else:
            self._report(task, TASK_FINISHED)

    def _report(self, task: tuple[int, str, str], state: TaskState.ValueType) -> None:
        link, framework_id, task_id = task
        call = agent_pb2.Call(type=agent_pb2.Call.UPDATE)
        update, status = call.update, call.update.status
        update.framework_id.value, status.task_id.value = framework_id, task_id
        status.agent_id.value, status.uuid = self._agent_ids[link], self._uuid()
        status.state = update.latest_state = state
        self.changed[self._agent_ids[link]] = None
        self.core.agent_call(link, call, self.now())
        self._deliver()

    # --- Outbox of the core ----------------------------------------------------------------------

    def to_framework(self, link: int, event: Event) -> None:
        self._deliveries.append(partial(self._frameworks[link].receive, event))

    def to_agent(self, link: int, event: agent_pb2.Event) -> None:
        if event.type == agent_pb2.Event.REGISTERED:
            self._agent_ids[link] = event.registered.agent_id.value
        if event.type != agent_pb2.Event.ACKNOWLEDGE:
            self.changed[self._agent_ids[link]] = None
        if event.type == agent_pb2.Event.KILL_TASK:
            killed = link, event.kill_task.framework_id.value, event.kill_task.task_id.value
            self._killed.add(killed)
            self._deliveries.append(partial(self._report, killed, TASK_KILLED))
        for task in event.run_tasks.tasks:
            task_id = task.task_id.value
            if (duration_s := self.durations.pop(task_id)) < math.inf:
                ids = link, event.run_tasks.framework_info.id.value, task_id
                self.loop.after(duration_s, self._finish, ids)

    def store(self, number: int, changes: Mapping[str, bytes | None]) -> None:
        self._deliveries.append(lambda: self.core.stored(number, self.now()))

    def close(self, link: int, reason: str) -> None:
        raise InternalError(f"the simulated master closed a stream: {reason}")

    def newer_epoch(self, epoch: int) -> None:
        raise InternalError("a simulated agent reported an epoch")

    def dropped(self, reason: str, **ids: object) -> None:
        raise InternalError(f"the simulated master dropped an input: {reason} {ids}")


class VirtualFramework:
    """A framework of a `VirtualCluster` that starts with offers suppressed.

    Attributes:
        offers: The outstanding offers by ID.
        on_offers: Called after offers have arrived.
        on_finished: Called with the ID of each task that has finished.
        on_killed: Called with the ID of each task that was killed.
    """

    def __init__(self, cluster: VirtualCluster, role: str, *, watch: bool = False) -> None:
        self.offers: dict[str, pb.Offer] = {}
        self.on_offers: Callable[[], None] = lambda: None
        self.on_finished: Callable[[str], None] = lambda _: None
        self.on_killed: Callable[[str], None] = _unexpected_kill
        self._cluster = cluster
        self._role = role
        self._replica = Replica()
        self._result = CommitResult()
        self._numbers = itertools.count()
        self._link = cluster.attach(self)
        info = pb.FrameworkInfo(name=role, user="nobody", role=role)
        info.capabilities.add(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)
        subscribe = Call.Subscribe(framework_info=info, suppressed_roles=[role])
        self._send(Call(type=Call.SUBSCRIBE, subscribe=subscribe))
        self._follows = watch
        if watch:
            self.use_transactions()

    def use_transactions(self) -> None:
        """Send WATCH_CELL, so that the master considers this framework's demand without offers.

        The resulting cell state updates are stored only if the framework was created with `watch`.
        """
        self._send(Call(type=Call.WATCH_CELL, watch_cell=Watch()))

    def _send(self, call: Call) -> None:
        self._cluster.call(self._link, call)

    def receive(self, event: Event) -> None:
        """Handle an event from the master."""
        if event.type == Event.UPDATE:
            status = event.update.status
            if status.state not in (TASK_FINISHED, TASK_KILLED):
                raise InternalError(f"a simulated task failed: {status.message}")
            ack = Call.Acknowledge(
                agent_id=status.agent_id, task_id=status.task_id, uuid=status.uuid
            )
            self._send(Call(type=Call.ACKNOWLEDGE, acknowledge=ack))
            ended = self.on_finished if status.state == TASK_FINISHED else self.on_killed
            ended(status.task_id.value)
        elif event.type == Event.CELL and self._follows:
            self._replica.apply(event.cell)
            self._send(Call(type=Call.ACKNOWLEDGE_CELL))
        elif event.type == Event.COMMIT_RESULT:
            self._result = event.commit_result
            if self._follows:
                self._replica.apply_rows(self._result.rows)
        elif event.type == Event.OFFERS:
            self.offers.update((offer.id.value, offer) for offer in event.offers.offers)
            self.on_offers()
        elif event.type == Event.RESCIND:
            del self.offers[event.rescind.offer_id.value]

    def new_task(
        self, resources: Resources, duration_s: float, limit_s: float = math.inf
    ) -> pb.TaskInfo:
        """Build a task that will run for the given time, within its time limit."""
        task = pb.TaskInfo(name="simulated", resources=resources.to_proto())
        task.task_id.value = task_id = f"{self._link}-{next(self._numbers)}"
        task.command.value = "true"
        if limit_s < 2**63 / 1e9:
            task.max_completion_time.nanoseconds = int(limit_s * 1e9)
        self._cluster.durations[task_id] = duration_s
        return task

    def set_needs_offers(self, needs: bool) -> None:
        """Revive or suppress offers."""
        self._send(Call(type=Call.REVIVE if needs else Call.SUPPRESS))

    def declare(self, needs: Iterable[Need]) -> None:
        """Declare the framework's resource demand to the master, replacing the previous demand."""
        requests = requests_of(needs)
        self._send(Call(type=Call.REQUEST, request=Call.Request(requests=requests)))

    def answer(self, offer: pb.Offer, tasks: list[pb.TaskInfo], refuse_s: float = NEVER_S) -> None:
        """Launch tasks on an offer, and refuse the rest, by default until it grows or a revive."""
        del self.offers[offer.id.value]
        call = Call(type=Call.ACCEPT if tasks else Call.DECLINE)
        part = call.accept if tasks else call.decline
        part.offer_ids.append(offer.id)
        part.filters.refuse_seconds = refuse_s
        if tasks:
            for task in tasks:
                task.agent_id.CopyFrom(offer.agent_id)
            call.accept.operations.add(type=pb.Offer.Operation.LAUNCH).launch.task_infos.extend(
                tasks
            )
        self._send(call)

    def kill(self, task: pb.TaskInfo) -> None:
        """Kill a launched task. `on_killed` reports its end."""
        self._send(Call(type=Call.KILL, kill=Call.Kill(task_id=task.task_id)))

    def view(self) -> CellView:
        """Return the cell state as last received."""
        view = self._replica.view()
        assert view is not None, "the framework does not watch the cell"
        return view

    def gate(self) -> ClaimGate | None:
        """Return the allocator's rules for this framework's claims, if it accepts any."""
        c = self._cluster.core.cluster
        framework_id, now_s = c.framework_of_link[self._link], self._cluster.loop.now_s
        return c.allocator.claim_gate(framework_id, self._role, c.ledger, now_s)

    def commit(self, message: Commit) -> CommitResult:
        """Commit a transaction and return its final result. Do not call from a callback."""
        message.epoch = self._cluster.core.cluster.transactions.epoch
        message.transaction_id = str(next(self._numbers))
        self._send(Call(type=Call.COMMIT, commit=message))
        result = self._result
        if result.outcome == CommitResult.PENDING or result.reason != Rejection.UNKNOWN:
            raise InternalError(f"a simulated commit did not settle: {result.message}")
        for rejection in result.rejections:
            del self._cluster.durations[rejection.task_id]
        return result


def _unexpected_kill(task_id: str) -> None:
    raise InternalError(f"the simulated master killed task {task_id}")
