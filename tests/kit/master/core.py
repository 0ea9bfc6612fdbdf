"""The master core in isolation, with fake streams and a manual clock.

world = World()
agent = world.agent(cpus=4)
framework = world.framework("a")
offer = framework.offers()[0]        # runs the pending allocation
framework.launch(offer, world.task("t1", cpus=1))
agent.report("t1", TASK_RUNNING)
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from master.allocator.drf import DrfAllocator
from master.core.invariants import check
from master.core.master import Master
from master.core.state.cluster import Options
from master.core.state.registry import Registry
from mesos_py.allocation import Allocator, AllocatorOptions
from mesos_py.base.clock import ManualClock
from mesos_py.base.ids import MasterIds
from mesos_py.model.task_states import TaskState
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION

FCall = sched.Call
ACall = agent_pb2.Call


@dataclass
class RecordingOutbox:
    """An outbox that stores the core's messages by link until they are taken."""

    to: dict[int, list[Any]] = field(default_factory=dict)
    closed: dict[int, str] = field(default_factory=dict)
    drops: list[tuple[str, dict[str, object]]] = field(default_factory=list)
    newer_epochs: list[int] = field(default_factory=list)
    # Writes to the registry that have not been confirmed (`World.stored`).
    writes: list[tuple[int, Mapping[str, bytes | None]]] = field(default_factory=list)

    def to_framework(self, link: int, event: sched.Event) -> None:
        self.to.setdefault(link, []).append(event)

    def to_agent(self, link: int, event: agent_pb2.Event) -> None:
        self.to.setdefault(link, []).append(event)

    def close(self, link: int, reason: str) -> None:
        self.closed[link] = reason

    def store(self, number: int, changes: Mapping[str, bytes | None]) -> None:
        self.writes.append((number, changes))

    def newer_epoch(self, epoch: int) -> None:
        self.newer_epochs.append(epoch)

    def dropped(self, reason: str, **ids: object) -> None:
        self.drops.append((reason, ids))

    def take(self, link: int) -> list[Any]:
        return self.to.pop(link, [])


def has_pending_writes(registry: Registry) -> bool:
    """Return whether any write is not durable yet."""
    return bool(registry._waiting)


class World:
    """A master core and its fake peers. `check()` verifies the invariants."""

    def __init__(
        self,
        options: Options | None = None,
        allocator: Allocator | None = None,
        outbox: RecordingOutbox | None = None,
        epoch: int = 0,
    ) -> None:
        self.clock = ManualClock()
        self.outbox = outbox if outbox is not None else RecordingOutbox()
        self._uuids = itertools.count(1)
        self._links = itertools.count(1)
        self.core = Master(
            options or Options(),
            pb.MasterInfo(id="m", hostname="master", port=5050),
            MasterIds(f"m{epoch or ''}", self.uuid),
            self.outbox,
            allocator or DrfAllocator(AllocatorOptions()),
            epoch,
        )
        self.cluster = self.core.cluster
        # The stored registry, which a successor recovers (with Options(durable=True)).
        self.records: dict[str, bytes] = {}

    def stored(self, count: int | None = None) -> None:
        """Confirm the first `count` pending registry writes, by default all."""
        while self.outbox.writes and count != 0:
            count = None if count is None else count - 1
            number, changes = self.outbox.writes.pop(0)
            for key, value in changes.items():
                if value is None:
                    del self.records[key]
                else:
                    self.records[key] = value
            self.core.stored(number, self.clock.now())

    def successor(
        self,
        unconfirmed: int = 0,
        options: Options | None = None,
        outbox: RecordingOutbox | None = None,
        allocator: Allocator | None = None,
    ) -> World:
        """Return the next leader after its recovery.

        The first `unconfirmed` pending writes count as stored, although they were not confirmed.
        """
        records = dict(self.records)
        for _, changes in self.outbox.writes[:unconfirmed]:
            for key, value in changes.items():
                if value is None:
                    records.pop(key, None)
                else:
                    records[key] = value
        epoch = self.cluster.epoch + 1
        old = self.cluster.allocator
        if allocator is None and isinstance(old, DrfAllocator):
            allocator = DrfAllocator(old.options)
        successor = World(options or self.cluster.options, allocator, outbox, epoch)
        successor.clock = ManualClock(self.clock.monotonic_s, self.clock.wall_s)
        successor.records = records
        successor._uuids = self._uuids
        successor.core.recover(records, successor.clock.now())
        return successor

    def uuid(self) -> bytes:
        return next(self._uuids).to_bytes(16, "big")

    def link(self) -> int:
        return next(self._links)

    def agent(
        self, hostname: str = "", resources: str = "cpus:4;mem:4096", **attributes: str
    ) -> FakeAgent:
        """Register an agent."""
        agent = FakeAgent(self, hostname or f"host{next(self._links)}", resources, attributes)
        agent.register()
        if not agent.id:
            self.stored()
            agent.take_registration()
        return agent

    def framework(self, name: str = "f", **info: Any) -> FakeFramework:
        """Subscribe a framework. `info` has fields of FrameworkInfo."""
        framework = FakeFramework(self, pb.FrameworkInfo(name=name, user="nobody", **info))
        framework.subscribe()
        return framework

    def settle(self) -> None:
        """Advance past the allocation window, so that pending allocations run."""
        self.advance(self.cluster.options.allocation_window_s)

    def advance(self, seconds: float) -> None:
        """Advance the clock, waking the core at each deadline."""
        until = self.clock.monotonic_s + seconds
        for _ in range(100_000):
            deadline = self.core.next_deadline_s()
            if deadline is None or deadline > until:
                break
            self.clock.advance(max(0.0, deadline - self.clock.monotonic_s))
            # Rounding may leave the sum just short of the deadline.
            self.clock.monotonic_s = max(self.clock.monotonic_s, deadline)
            self.core.tick(self.clock.now())
        else:
            raise AssertionError("the core's deadlines never advance")
        self.clock.advance(until - self.clock.monotonic_s)

    def check(self) -> None:
        check(self.cluster)

    def task(
        self, task_id: str, agent: str = "", text: str = "cpus:1;mem:32", **scalars: Any
    ) -> pb.TaskInfo:
        """Build a command task with `scalars` or else the resources in `text`.

        Launching it fills in the agent ID.
        """
        resources = Resources.of(**scalars) if scalars else Resources.parse_reserved(text)
        return pb.TaskInfo(
            name=task_id,
            task_id=pb.TaskID(value=task_id),
            agent_id=pb.AgentID(value=agent),
            resources=resources.to_proto(),
            command=pb.CommandInfo(value="true"),
        )

    def custom_task(
        self,
        task_id: str,
        executor_id: str = "e1",
        text: str = "cpus:1;mem:32",
        own: str = "cpus:0.5",
    ) -> pb.TaskInfo:
        """Build a task for a custom executor with the resources `own`, which may be empty."""
        task = self.task(task_id, text=text)
        task.ClearField("command")
        task.executor.executor_id.value = executor_id
        task.executor.command.value = "run"
        if own:
            task.executor.resources.extend(Resources.parse(own).to_proto())
        return task


class FakeAgent:
    """An agent's side of its stream."""

    def __init__(
        self, world: World, hostname: str, resources: str, attributes: dict[str, str]
    ) -> None:
        self.world = world
        self.info = pb.AgentInfo(
            hostname=hostname,
            ip="127.0.0.1",
            port=next(world._links) + 10_000,
            resources=Resources.parse_reserved(resources).to_proto(),
            attributes=[
                pb.Attribute(name=name, type=pb.Value.TEXT, text=pb.Value.Text(value=text))
                for name, text in attributes.items()
            ],
        )
        self.link = 0
        self.capabilities = [
            pb.AgentInfo.Capability.AGENT_DRAINING,
            pb.AgentInfo.Capability.AGENT_OPERATION_FEEDBACK,
            pb.AgentInfo.Capability.RESIZE_VOLUME,
        ]
        self.draining = False
        self.slows_lenders = True

    @property
    def id(self) -> str:
        return self.info.id.value

    def register(
        self, tasks: Any = (), executors: Any = (), frameworks: Any = (), **fields: Any
    ) -> list[Any]:
        """Register on a new stream and return the events received, REGISTERED first."""
        self.link = self.world.link()
        call = ACall(
            type=ACall.REGISTER,
            register=ACall.Register(
                agent_info=self.info,
                tasks=tasks,
                executors=executors,
                frameworks=frameworks,
                protocol_version=1,
                capabilities=[pb.AgentInfo.Capability(type=each) for each in self.capabilities],
                draining=self.draining,
                slows_lenders=self.slows_lenders,
                **{"version": VERSION} | fields,
            ),
        )
        self.world.core.agent_call(self.link, call, self.world.clock.now())
        return self.take_registration()

    def take_registration(self) -> list[Any]:
        """Take the pending events, and adopt the agent ID if the first is REGISTERED."""
        events = self.take()
        if events and events[0].type == agent_pb2.Event.REGISTERED:
            self.info.id.CopyFrom(events[0].registered.agent_id)
        return events

    def call(self, **fields: Any) -> None:
        self.world.core.agent_call(self.link, ACall(**fields), self.world.clock.now())

    def disconnect(self) -> None:
        self.world.core.agent_disconnected(self.link, self.world.clock.now())

    def take(self, kind: agent_pb2.Event.Type.ValueType | None = None) -> list[Any]:
        """Return the events sent since the last call, optionally of one type."""
        events = self.world.outbox.take(self.link)
        return [event for event in events if kind is None or event.type == kind]

    def orders(self) -> list[str]:
        """Take the pending events and return their type names, without pings."""
        events = [event for event in self.take() if event.type != agent_pb2.Event.PING]
        return [agent_pb2.Event.Type.Name(event.type) for event in events]

    def pauses(self) -> list[agent_pb2.Event.PauseTask]:
        """Take the pending events and return the PAUSE_TASK commands among them."""
        return [event.pause_task for event in self.take(agent_pb2.Event.PAUSE_TASK)]

    def pong(self) -> None:
        self.call(type=ACall.PONG)

    def task(
        self,
        task_id: str,
        framework: FakeFramework | str,
        state: TaskState.ValueType,
        resources: str = "cpus:1;mem:32",
        **fields: Any,
    ) -> pb.Task:
        """Build a task as the agent reports it when registering."""
        return pb.Task(
            name=task_id,
            task_id=pb.TaskID(value=task_id),
            framework_id=pb.FrameworkID(value=_id_of(framework)),
            agent_id=pb.AgentID(value=self.id),
            state=state,
            resources=Resources.parse_reserved(resources).to_proto(),
            **fields,
        )

    def executor_exited(self, executor_id: str, framework: FakeFramework | str, status: int = 0):
        exited = ACall.ExecutorExited(
            framework_id=pb.FrameworkID(value=_id_of(framework)),
            executor_id=pb.ExecutorID(value=executor_id),
            status=status,
        )
        self.call(type=ACall.EXECUTOR_EXITED, executor_exited=exited)

    def report(
        self,
        task_id: str,
        state: TaskState.ValueType,
        framework: FakeFramework | str,
        uuid: bytes | None = None,
        latest: TaskState.ValueType | None = None,
        **fields: Any,
    ) -> bytes:
        """Send a status update and return its UUID."""
        framework_id = _id_of(framework)
        uuid = self.world.uuid() if uuid is None else uuid
        status = pb.TaskStatus(
            task_id=pb.TaskID(value=task_id),
            agent_id=pb.AgentID(value=self.id),
            state=state,
            source=pb.TaskStatus.SOURCE_AGENT,
            uuid=uuid,
            timestamp=self.world.clock.wall_s,
            **fields,
        )
        update = ACall.Update(
            framework_id=pb.FrameworkID(value=framework_id),
            status=status,
            latest_state=state if latest is None else latest,
        )
        self.call(type=ACall.UPDATE, update=update)
        return uuid


class FakeFramework:
    """A scheduler's side of its stream."""

    def __init__(self, world: World, info: pb.FrameworkInfo) -> None:
        self.world = world
        self.info = info
        self.link = 0

    @property
    def id(self) -> str:
        return self.info.id.value

    def subscribe(self, **fields: Any) -> list[Any]:
        """Subscribe on a new stream and return the events received, SUBSCRIBED first."""
        self.link = self.world.link()
        call = FCall(
            type=FCall.SUBSCRIBE,
            framework_id=self.info.id if self.info.HasField("id") else None,
            subscribe=FCall.Subscribe(framework_info=self.info, **fields),
        )
        self.world.core.framework_call(self.link, call, self.world.clock.now())
        events = self.take()
        if events and events[0].type == sched.Event.SUBSCRIBED:
            self.info.id.CopyFrom(events[0].subscribed.framework_id)
        return events

    def call(self, **fields: Any) -> None:
        self.world.core.framework_call(self.link, FCall(**fields), self.world.clock.now())

    def disconnect(self) -> None:
        self.world.core.framework_disconnected(self.link, self.world.clock.now())

    def take(self) -> list[Any]:
        """Return the events sent since the last call, without heartbeats."""
        events = self.world.outbox.take(self.link)
        return [event for event in events if event.type != sched.Event.HEARTBEAT]

    def offers(self) -> list[pb.Offer]:
        """Run pending allocations and return the offers received since the last `take`."""
        self.world.settle()
        return [
            offer
            for event in self.take()
            if event.type == sched.Event.OFFERS
            for offer in event.offers.offers
        ]

    def updates(self) -> list[pb.TaskStatus]:
        return [e.update.status for e in self.take() if e.type == sched.Event.UPDATE]

    def refusals(self) -> list[sched.Event.Refused]:
        return [e.refused for e in self.take() if e.type == sched.Event.REFUSED]

    def kinds(self) -> list[str]:
        """Take the pending events and return their type names."""
        return [sched.Event.Type.Name(event.type) for event in self.take()]

    def accept(
        self, offers: list[pb.Offer], operations: list[Any], refuse_s: float | None = None
    ) -> None:
        accept = FCall.Accept(offer_ids=[offer.id for offer in offers], operations=operations)
        if refuse_s is not None:
            accept.filters.refuse_seconds = refuse_s
        self.call(type=FCall.ACCEPT, accept=accept)

    def launch(self, offer: pb.Offer, *tasks: pb.TaskInfo, refuse_s: float = 0.0) -> None:
        """Accept the offer with a LAUNCH, setting the tasks' agent ID from the offer."""
        for task in tasks:
            task.agent_id.CopyFrom(offer.agent_id)
        launch = pb.Offer.Operation.Launch(task_infos=tasks)
        operation = pb.Offer.Operation(type=pb.Offer.Operation.LAUNCH, launch=launch)
        self.accept([offer], [operation], refuse_s)

    def decline(self, *offers: pb.Offer, refuse_s: float | None = None) -> None:
        decline = FCall.Decline(offer_ids=[offer.id for offer in offers])
        if refuse_s is not None:
            decline.filters.refuse_seconds = refuse_s
        self.call(type=FCall.DECLINE, decline=decline)

    def acknowledge(self, agent: FakeAgent, task_id: str, uuid: bytes) -> None:
        self.call(
            type=FCall.ACKNOWLEDGE,
            acknowledge=FCall.Acknowledge(
                agent_id=pb.AgentID(value=agent.id), task_id=pb.TaskID(value=task_id), uuid=uuid
            ),
        )

    def kill(self, task_id: str, agent_id: str = "", grace_s: float | None = None) -> None:
        kill = FCall.Kill(task_id=pb.TaskID(value=task_id))
        if agent_id:
            kill.agent_id.value = agent_id
        if grace_s is not None:
            kill.kill_policy.grace_period.nanoseconds = int(grace_s * 1e9)
        self.call(type=FCall.KILL, kill=kill)

    def reconcile(self, *tasks: tuple[str, str]) -> list[pb.TaskStatus]:
        """Reconcile tasks given as (task ID, agent ID or ""), or all, and return the statuses."""
        asked = FCall.Reconcile()
        for task_id, agent_id in tasks:
            item = asked.tasks.add(task_id=pb.TaskID(value=task_id))
            if agent_id:
                item.agent_id.value = agent_id
        self.take()
        self.call(type=FCall.RECONCILE, reconcile=asked)
        return self.updates()

    def start(self, *task_ids: str, text: str = "cpus:1;mem:32") -> pb.Offer:
        """Launch tasks on the next offer and return that offer."""
        offer = self.offers()[0]
        self.launch(offer, *(self.world.task(task_id, text=text) for task_id in task_ids))
        return offer


def _id_of(framework: FakeFramework | str) -> str:
    return framework if isinstance(framework, str) else framework.id
