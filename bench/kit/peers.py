"""An emulated agent and framework that speak the master's gRPC protocol.

Benchmarks subclass them to define how tasks behave. The load generator shares its CPUs with the
master, so messages are filled in place or from templates, which is faster than constructing them.
"""

from __future__ import annotations

import itertools
import random
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from google.protobuf.message import Message

from bench.kit.http2 import Connection
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING, TASK_STARTING, TaskState
from mesos_py.resources import Resources
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

MAX_ERRORS: Final = 20

# Looking up an enum value on a message class is slow, so the frequent ones are cached.
_ACKNOWLEDGE_EVENT: Final = agent_pb2.Event.ACKNOWLEDGE
_RUN_TASKS_EVENT: Final = agent_pb2.Event.RUN_TASKS
_UPDATE_EVENT: Final = sched.Event.UPDATE
_ACKNOWLEDGE_CALL: Final = sched.Call.ACKNOWLEDGE

# A reusable batch that holds one status update.
_UPDATE_BATCH: Final = agent_pb2.Calls()
_UPDATE_CALL: Final = _UPDATE_BATCH.calls.add(type=agent_pb2.Call.UPDATE)
_UPDATE: Final = _UPDATE_CALL.update
_STATUS: Final = _UPDATE.status
_STATUS.source = pb.TaskStatus.SOURCE_EXECUTOR


@dataclass(kw_only=True)
class World:
    """The ID generators, counters and errors shared by the peers of one load generator."""

    rng: random.Random = field(default_factory=lambda: random.Random(0))
    uuids: itertools.count[int] = field(default_factory=lambda: itertools.count(1))
    task_ids: itertools.count[int] = field(default_factory=lambda: itertools.count(1))
    registered: int = 0
    subscribed: int = 0
    launched: int = 0
    running: int = 0
    finished: int = 0
    acknowledged: int = 0
    # Number of events and calls, by stream kind and direction.
    entries: Counter[str] = field(default_factory=Counter)
    # Unexpected behaviour of the master, which invalidates the run.
    errors: list[str] = field(default_factory=list)

    def uuid(self) -> bytes:
        """Return the next of a deterministic sequence of valid version 4 UUIDs."""
        low = 0x8000_0000_0000_0000 | next(self.uuids)
        return (0x4000 << 64 | low).to_bytes(16, "big")

    def report_error(self, message: str) -> None:
        if len(self.errors) < MAX_ERRORS:
            self.errors.append(message)


class Peer(ABC):
    """The client side of one stream to the master.

    `attach` runs the peer on a `Connection`. Other transports send `first_message` and pass each
    batch of events to `handle` themselves.
    """

    kind: ClassVar[str]
    method: ClassVar[str]
    events_type: ClassVar[type[Message]]
    world: World
    # The agent or framework ID; empty until the master assigns it.
    id: str
    connection: Connection | None = None
    _stream = 0

    @abstractmethod
    def first_message(self, **fields: Any) -> Any:
        """Return the batch that opens the stream; `fields` go into its REGISTER or SUBSCRIBE."""

    @abstractmethod
    def handle(self, events: Any) -> Any:
        """Process a sequence of events and return a batch of calls to send, or None."""

    def attach(self, connection: Connection) -> None:
        """Open this peer's stream on `connection`."""
        self.connection = connection
        self._stream = connection.open(self.method, self)

    def send(self, calls: Message) -> None:
        """Send a batch of calls, or drop it if the peer is not attached."""
        if self.connection is not None:
            self.connection.send(self._stream, calls.SerializeToString())

    def received(self, message: bytes) -> None:
        batch: Any = self.events_type.FromString(message)
        replies = self.handle(batch.events)
        if replies is not None:
            self.send(replies)

    def ended(self) -> None:
        self.world.report_error(f"the master closed the stream of {self.kind} {self.id}")

    def on_other(self, event: Any) -> None:
        """Handle an event that the workload does not normally cause."""
        self.world.report_error(f"unexpected {self.kind} event: {event}")


class Agent(Peer):
    """An agent with capacity for `slots` tasks, which only reports their status.

    The `on_*` hooks append calls to `replies` to send them as one batch, or use `send_update` to
    send one message per update.
    """

    kind = "agent"
    method = f"/{agent_pb2.DESCRIPTOR.services_by_name['AgentService'].full_name}/Connect"
    events_type = agent_pb2.Events

    def __init__(self, world: World, number: int, slots: int) -> None:
        self.world = world
        self.id = ""
        self.name = f"host-{number}"
        self.slots = slots
        # Ports may repeat, because the host names differ.
        self._port = 10_000 + number % 50_000

    def resources(self) -> Resources:
        return Resources.of(cpus=self.slots, mem=128 * self.slots)

    def info(self) -> pb.AgentInfo:
        rack = pb.Attribute(name="rack", type=pb.Value.TEXT, text=pb.Value.Text(value="r1"))
        return pb.AgentInfo(
            hostname=self.name,
            ip="127.0.0.1",
            port=self._port,
            resources=self.resources().to_proto(),
            attributes=[rack],
        )

    def first_message(self, **fields: Any) -> agent_pb2.Calls:
        register = agent_pb2.Call.Register(
            agent_info=self.info(), version="bench", protocol_version=rpc.PROTOCOL_VERSION, **fields
        )
        if self.id:
            register.agent_info.id.value = self.id
        calls = agent_pb2.Calls()
        calls.calls.add(type=agent_pb2.Call.REGISTER, register=register)
        return calls

    def register(self, connection: Connection) -> None:
        """Open a stream on `connection` and register as a new agent."""
        self.attach(connection)
        self.send(self.first_message(instance=self.name, attempt=1))

    def handle(self, events: Sequence[agent_pb2.Event]) -> agent_pb2.Calls | None:
        self.world.entries["agent in"] += len(events)
        replies: list[agent_pb2.Call] = []
        for event in events:
            kind = event.type
            if kind == _ACKNOWLEDGE_EVENT:
                self.on_acknowledge(event, replies)
            elif kind == _RUN_TASKS_EVENT:
                run = event.run_tasks
                framework = run.framework_info
                for task in run.tasks:
                    self.on_launch(framework, task, replies)
            elif kind == agent_pb2.Event.PING:
                pong = agent_pb2.Call.Pong(sequence=event.ping.sequence)
                replies.append(agent_pb2.Call(type=agent_pb2.Call.PONG, pong=pong))
            elif kind == agent_pb2.Event.REGISTERED:
                self.id = event.registered.agent_id.value
                self.world.registered += 1
                self.on_registered(replies)
            else:
                self.on_other(event)
        return agent_pb2.Calls(calls=replies) if replies else None

    @abstractmethod
    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        """Start emulating a task."""

    def on_acknowledge(self, event: agent_pb2.Event, replies: list[agent_pb2.Call]) -> None:
        """Handle the acknowledgement of a status update."""

    def on_registered(self, replies: list[agent_pb2.Call]) -> None:
        """Handle a successful registration or re-registration."""

    def make_update(
        self, framework_id: str, task_id: str, state: TaskState.ValueType
    ) -> agent_pb2.Call:
        """Return a new status update call that the caller may modify or keep."""
        self._fill_update(framework_id, task_id, state)
        call = agent_pb2.Call()
        call.CopyFrom(_UPDATE_CALL)
        return call

    def send_update(self, framework_id: str, task_id: str, state: TaskState.ValueType) -> None:
        """Send a status update in a message of its own."""
        self._fill_update(framework_id, task_id, state)
        self.send(_UPDATE_BATCH)

    def _fill_update(self, framework_id: str, task_id: str, state: TaskState.ValueType) -> None:
        _UPDATE.framework_id.value = framework_id
        _STATUS.task_id.value = task_id
        _STATUS.agent_id.value = self.id
        _STATUS.uuid = self.world.uuid()
        _STATUS.timestamp = time.time()
        _STATUS.state = _UPDATE.latest_state = state


class Framework(Peer):
    """A framework that fills every offer with one-CPU tasks and acknowledges all updates."""

    kind = "framework"
    method = f"/{sched.DESCRIPTOR.services_by_name['SchedulerService'].full_name}/Subscribe"
    events_type = sched.Events
    task_template = pb.TaskInfo(name="bench", resources=Resources.of(cpus=1, mem=128).to_proto())
    failover_timeout_s = 3600.0
    # Whether calls carry the framework ID, which is optional on a subscribed stream.
    sends_id = True

    def __init__(self, world: World, name: str, role: str) -> None:
        self.world = world
        self.id = ""
        self.name = name
        self._role = role

    def info(self) -> pb.FrameworkInfo:
        info = pb.FrameworkInfo(
            user="nobody", name=self.name, role=self._role, failover_timeout=self.failover_timeout_s
        )
        if self.id:
            info.id.value = self.id
        return info

    def first_message(self, **fields: Any) -> sched.Calls:
        calls = sched.Calls()
        subscribe = sched.Call.Subscribe(framework_info=self.info(), client="bench", **fields)
        self.add_call(calls, sched.Call.SUBSCRIBE).subscribe.CopyFrom(subscribe)
        return calls

    def subscribe(self, connection: Connection, *suppressed_roles: str) -> None:
        """Open a stream on `connection` and subscribe as a new framework."""
        self.attach(connection)
        self.send(self.first_message(suppressed_roles=suppressed_roles))

    def handle(self, events: Sequence[sched.Event]) -> sched.Calls | None:
        self.world.entries["framework in"] += len(events)
        replies = sched.Calls()
        for event in events:
            kind = event.type
            if kind == _UPDATE_EVENT:
                self.on_update(event.update.status, replies)
            elif kind == sched.Event.OFFERS:
                self.on_offers(event.offers.offers, replies)
            elif kind == sched.Event.SUBSCRIBED:
                self.id = event.subscribed.framework_id.value
                self.world.subscribed += 1
                self.on_subscribed()
            elif kind == sched.Event.RESCIND:
                self.on_rescind(event.rescind.offer_id.value)
            elif kind not in (sched.Event.HEARTBEAT, sched.Event.GUARANTEE):
                self.on_other(event)
        return replies if replies.calls else None

    def on_subscribed(self) -> None:
        """Handle a successful subscription or resubscription."""

    def on_rescind(self, offer_id: str) -> None:
        """Handle a rescinded offer."""

    def on_offers(self, offers: Sequence[pb.Offer], replies: sched.Calls) -> None:
        for offer in offers:
            self.accept(offer, [self.next_command() for _ in range(slots_in(offer))], replies)

    def on_update(self, status: pb.TaskStatus, replies: sched.Calls) -> None:
        if status.state not in (TASK_RUNNING, TASK_FINISHED, TASK_STARTING):
            self.on_task_failed(status)
        # Updates generated by the master have no UUID and are not acknowledged.
        if uuid := status.uuid:
            self.world.acknowledged += 1
            acknowledge = self.add_call(replies, _ACKNOWLEDGE_CALL).acknowledge
            acknowledge.agent_id.value = status.agent_id.value
            acknowledge.task_id.value = status.task_id.value
            acknowledge.uuid = uuid

    def on_task_failed(self, status: pb.TaskStatus) -> None:
        self.world.report_error(f"unexpected task status: {status}")

    def next_command(self) -> str:
        """Return the shell command of the next task."""
        return "true"

    def accept(self, offer: pb.Offer, commands: Iterable[str], calls: sched.Calls) -> list[str]:
        """Add a call that launches one task per command on `offer`; return the task IDs."""
        accept = self.add_call(calls, sched.Call.ACCEPT).accept
        accept.offer_ids.add(value=offer.id.value)
        tasks = accept.operations.add(type=pb.Offer.Operation.LAUNCH).launch.task_infos
        agent_id, task_ids = offer.agent_id.value, []
        for command in commands:
            task = tasks.add()
            task.CopyFrom(self.task_template)
            task.task_id.value = task_id = f"task-{next(self.world.task_ids)}"
            task.agent_id.value = agent_id
            task.command.value = command
            task_ids.append(task_id)
        self.world.launched += len(task_ids)
        return task_ids

    def add_call(self, calls: sched.Calls, kind: sched.Call.Type.ValueType) -> sched.Call:
        """Append a call of the given type to a batch and return it."""
        call = calls.calls.add(type=kind)
        if self.sends_id and self.id:
            call.framework_id.value = self.id
        return call


def slots_in(offer: pb.Offer) -> int:
    """Return the number of one-CPU tasks that fit in an offer of unreserved resources."""
    for resource in offer.resources:
        if resource.name == "cpus":
            return int(resource.scalar.value)
    return 0
