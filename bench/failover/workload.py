"""The failover workload: emulated peers that reconnect like real ones.

Each peer has its own connection and follows the retry rules of `agent/api/master_link.py` and
`mesos_py/scheduler/link.py`. Agents re-register with all their tasks and resend unacknowledged
updates. Unlike in a real cluster, tasks are timers and all peers share one leader detector.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from agent.flags import AgentFlags
from bench.kit.http2 import Connection
from bench.kit.peers import Agent, Framework, World
from mesos_py.base.address import Address
from mesos_py.election import Backoff, Detector, Patience, rest
from mesos_py.model.task_states import (
    TASK_FINISHED,
    TASK_RUNNING,
    TASK_STARTING,
    TaskState,
)
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

TASK_S: Final = 20.0
SEED: Final = 4


@dataclass(frozen=True)
class Load:
    """Workload parameters of the failover benchmark."""

    agents: int
    frameworks: int = 200
    roles: int = 20
    # Tasks per agent.
    slots: int = 1
    rounds: int = 5
    # Whether frameworks hold their offers without launching tasks.
    idle: bool = False
    # Batch size for the initial registration, which is not measured.
    come_together: int = 20
    # Delay between reaching the steady state and killing the leader.
    rest_s: float = 2.0
    # Fraction of slots that must be in use before a kill.
    busy: float = 0.9
    steady_within_s: float = 120.0
    back_within_s: float = 60.0


@dataclass
class PeerGroup:
    """The registration progress of all agents or all frameworks."""

    total: int
    connected: int = 0
    all_connected_s: float | None = None
    # Time of each registration in the current round.
    registered_s: list[float] = field(default_factory=list)


@dataclass
class FailoverWorld(World):
    """The shared leader detector and the measurements of the current round."""

    detector: Detector
    agents: PeerGroup
    frameworks: PeerGroup
    first_offer_s: float | None = None
    # Time of the first offer after all peers re-registered.
    resumed_s: float | None = None
    attempts: int = 0
    refused: int = 0

    def start_round(self) -> None:
        """Reset the measurements before the leader is killed."""
        for group in (self.agents, self.frameworks):
            group.registered_s.clear()
            group.all_connected_s = None
        self.first_offer_s = self.resumed_s = None
        self.attempts = self.refused = 0
        self.errors.clear()

    @property
    def all_connected(self) -> bool:
        return all(group.connected == group.total for group in (self.agents, self.frameworks))

    @property
    def all_reconnected(self) -> bool:
        """Whether all peers are connected and have re-registered in the current round."""
        return self.all_connected and all(
            len(group.registered_s) >= group.total for group in (self.agents, self.frameworks)
        )

    def record_registration(self, group: PeerGroup) -> None:
        now_s = time.monotonic()
        group.connected += 1
        group.registered_s.append(now_s)
        if group.connected == group.total:
            group.all_connected_s = now_s
        # Only an offer after the last registration completes the round.
        self.resumed_s = None

    def record_offer(self) -> None:
        if not self.frameworks.registered_s:
            return  # sent by the old leader
        now_s = time.monotonic()
        if self.first_offer_s is None:
            self.first_offer_s = now_s
        if self.resumed_s is None and self.all_reconnected:
            self.resumed_s = now_s


class Link:
    """The reconnection loop that keeps one peer registered with the current leader."""

    def __init__(
        self, world: FailoverWorld, peer: Agent | Framework, group: PeerGroup, backoff_s: float
    ) -> None:
        self._world = world
        self._peer = peer
        self._group = group
        timeouts = rpc.LINK_TIMEOUTS
        self._backoff = Backoff(backoff_s, timeouts.backoff_cap_s, world.rng.random)
        self._timeout = Patience(timeouts.connect_s, timeouts.agent_silence_s)
        self._attempts = itertools.count(1)
        self._closed: asyncio.Future[None] | None = None
        self._registered_s: float | None = None
        self.address: Address | None = None

    @property
    def registered(self) -> bool:
        return self._registered_s is not None

    async def run(self) -> None:
        """Connect to the leader and reconnect with backoff, until cancelled."""
        detector, stable_s = self._world.detector, rpc.LINK_TIMEOUTS.backoff_cap_s
        while True:
            address = self.address = await detector.leader()
            await self._serve(address)
            detector.failed(address)
            since_s, self._registered_s = self._registered_s, None
            if since_s is not None and time.monotonic() - since_s >= stable_s:
                self._backoff.reset()
            await rest(detector, address, self._backoff.next(), self._backoff)

    async def _serve(self, address: Address) -> None:
        self._world.attempts += 1
        peer, loop = self._peer, asyncio.get_running_loop()
        closed = self._closed = loop.create_future()

        # Send before creating the transport. Otherwise every peer would wait until this one process
        # has connected them all, and the master would be idle meanwhile.
        client = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        try:
            client.setblocking(False)
            client.connect_ex((address.host, address.port))
            if error := client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(error, os.strerror(error))
            connection = Connection(str(address), dedicated=True)
            peer.attach(connection)
            peer.send(peer.first_message(instance=peer.name, attempt=next(self._attempts)))
            await loop.sock_sendall(client, connection.take_output())
            await loop.create_connection(lambda: connection, sock=client)
        except OSError:
            client.close()
            self._world.refused += 1
            return
        timer = loop.call_later(self._timeout.now_s, self._on_timeout)
        await closed
        timer.cancel()

    def _on_timeout(self) -> None:
        if not self.registered:
            self._timeout.exhausted()
            self.abort()

    def abort(self) -> None:
        if self._peer.connection is not None:
            self._peer.connection.abort()

    def on_registered(self) -> None:
        self._timeout.answered()
        self._registered_s = time.monotonic()
        self._world.record_registration(self._group)

    def on_closed(self) -> None:
        if self.registered:
            self._group.connected -= 1
        assert self._closed is not None
        if not self._closed.done():
            self._closed.set_result(None)


@dataclass
class _Task:
    framework: pb.FrameworkInfo
    record: pb.Task
    unacknowledged: agent_pb2.Call | None = None
    exited: bool = False


class FailoverAgent(Agent):
    """An agent whose tasks run for `task_s` and whose updates survive a reconnection."""

    task_s = TASK_S

    def __init__(self, world: FailoverWorld, number: int, slots: int) -> None:
        super().__init__(world, number, slots)
        self.link = Link(world, self, world.agents, AgentFlags.registration_backoff_s)
        # The first tasks are randomly shortened so that agents do not run in lockstep.
        self._to_shorten = slots
        self._tasks: dict[str, _Task] = {}
        # Built once, to keep this work out of the measured re-registration.
        self._info = super().info()

    def info(self) -> pb.AgentInfo:
        return self._info

    def first_message(self, **fields: Any) -> agent_pb2.Calls:
        frameworks = {task.framework.id.value: task.framework for task in self._tasks.values()}
        tasks = [task.record for task in self._tasks.values()]
        return super().first_message(tasks=tasks, frameworks=frameworks.values(), **fields)

    def ended(self) -> None:
        self.link.on_closed()

    def on_registered(self, replies: list[agent_pb2.Call]) -> None:
        self.link.on_registered()
        replies += [t.unacknowledged for t in self._tasks.values() if t.unacknowledged is not None]

    def on_other(self, event: agent_pb2.Event) -> None:
        if event.type != agent_pb2.Event.REPEAT_UPDATES:
            super().on_other(event)
            return
        # The framework resubscribed after this agent had re-registered.
        calls = [
            task.unacknowledged
            for task in self._tasks.values()
            if task.unacknowledged and task.framework.id == event.repeat_updates.framework_id
        ]
        if calls:
            self.send(agent_pb2.Calls(calls=calls))

    def add_running_task(self, framework: Framework) -> None:
        """Add a task that never ends, for the baseline server, which cannot launch any."""
        info = pb.TaskInfo()
        info.CopyFrom(framework.task_template)
        info.task_id.value = f"task-{next(self.world.task_ids)}"
        self.on_launch(framework.info(), info, [])
        task = self._tasks[info.task_id.value]
        self._transition(task, TASK_RUNNING)
        task.unacknowledged = None

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        record = pb.Task(
            name=task.name,
            task_id=task.task_id,
            framework_id=framework.id,
            resources=task.resources,
            allocation_role=framework.roles[0] if framework.roles else framework.role,
            launched_time=time.time(),
        )
        record.agent_id.value = self.id
        started = self._tasks[task.task_id.value] = _Task(framework, record)
        replies.append(self._transition(started, TASK_STARTING))

    def on_acknowledge(self, event: agent_pb2.Event, replies: list[agent_pb2.Call]) -> None:
        acknowledge = event.acknowledge
        task = self._tasks.get(acknowledge.task_id.value)
        if task is None or task.unacknowledged is None:
            return
        if task.record.status_update_uuid != acknowledge.uuid:
            return
        task.unacknowledged = None
        if task.record.state == TASK_STARTING:
            self.world.running += 1
            duration_s = self.task_s
            if self._to_shorten:
                self._to_shorten -= 1
                duration_s = self.world.rng.uniform(0, self.task_s)
            asyncio.get_running_loop().call_later(duration_s, self._on_exit, task)
            replies.append(self._transition(task, TASK_RUNNING))
        elif task.record.state == TASK_FINISHED:
            del self._tasks[acknowledge.task_id.value]
        elif task.exited:
            replies.append(self._transition(task, TASK_FINISHED))

    def _on_exit(self, task: _Task) -> None:
        """Report TASK_FINISHED, unless TASK_RUNNING still awaits its acknowledgement."""
        task.exited = True
        self.world.running -= 1
        if task.unacknowledged is None:
            call = self._transition(task, TASK_FINISHED)
            if self.link.registered:
                self.send(agent_pb2.Calls(calls=[call]))

    def _transition(self, task: _Task, state: TaskState.ValueType) -> agent_pb2.Call:
        record = task.record
        call = self.make_update(record.framework_id.value, record.task_id.value, state)
        status = call.update.status
        record.state = record.status_update_state = state
        record.status_update_uuid = status.uuid
        del record.statuses[:]
        record.statuses.append(status)
        task.unacknowledged = call
        return call


class FailoverFramework(Framework):
    """A framework that records offer times and fills the offers unless it is `idle`."""

    world: FailoverWorld

    def __init__(self, world: FailoverWorld, number: int, roles: int, idle: bool) -> None:
        super().__init__(world, f"framework-{number}", f"role-{number % roles}")
        self.link = Link(world, self, world.frameworks, rpc.LINK_TIMEOUTS.backoff_first_s)
        self._idle = idle

    def ended(self) -> None:
        self.link.on_closed()

    def on_subscribed(self) -> None:
        self.link.on_registered()

    def on_offers(self, offers: Sequence[pb.Offer], replies: sched.Calls) -> None:
        self.world.record_offer()
        if not self._idle:
            super().on_offers(offers, replies)

    def next_command(self) -> str:
        return f"sleep {TASK_S:g}"


async def follow_leader(
    detector: Detector, links: list[Link], on_leader: Callable[[], None]
) -> None:
    """Abort connections to former leaders, as the leader watch of a real peer does."""
    async for leader in detector.watch():
        if leader is None:
            continue
        on_leader()
        for link in links:
            if link.address is not None and link.address != leader:
                link.abort()
