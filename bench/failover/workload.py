"""The failover workload: emulated agents and frameworks, whose tasks are timers.

Agents re-register with all their tasks and resend unacknowledged updates.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from agent.flags import AgentFlags
from bench.failover.links import FailoverWorld, Link
from bench.kit.peers import Agent, Framework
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
# The number of agents per load generator process, limited because each agent needs two file
# descriptors.
AGENTS_PER_SHARD: Final = 5_000


@dataclass(frozen=True)
class Load:
    """Workload parameters of the failover benchmark."""

    agents: int
    frameworks: int = 200
    roles: int = 20
    # Tasks per agent.
    slots: int = 1
    rounds: int = 5
    # Extra rounds in which nobody connects to the next leader in advance, as when a single master
    # restarts.
    cold_rounds: int = 1
    tls: bool = False
    # Whether frameworks hold their offers without launching tasks.
    idle: bool = False
    # The number of connections to open concurrently during the unmeasured set-up of a round.
    come_together: int = 100
    # Delay between reaching the steady state and killing the leader.
    rest_s: float = 2.0
    # Fraction of slots that must be in use before a kill.
    busy: float = 0.9
    # The run fails after this long without progress. A peer may wait 75 s before it retries.
    stall_s: float = 180.0

    @property
    def shards(self) -> int:
        """The number of load generator processes."""
        return math.ceil(self.agents / AGENTS_PER_SHARD)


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
        # Agent ID -> IDs of the running tasks.
        self._running: defaultdict[str, set[str]] = defaultdict(set)

    def ended(self) -> None:
        self.link.on_closed()

    def on_subscribed(self) -> None:
        self.link.on_registered()

    def on_offers(self, offers: Sequence[pb.Offer], replies: sched.Calls) -> None:
        self.world.record_offer()
        if not self._idle:
            super().on_offers(offers, replies)

    def on_update(self, status: pb.TaskStatus, replies: sched.Calls) -> None:
        super().on_update(status, replies)
        if status.state == TASK_RUNNING:
            self._running[status.agent_id.value].add(status.task_id.value)
        elif status.state != TASK_STARTING:
            self._running[status.agent_id.value].discard(status.task_id.value)

    def on_other(self, event: sched.Event) -> None:
        if event.type != sched.Event.FAILURE:
            super().on_other(event)
            return
        agent_id = event.failure.agent_id.value
        self.world.lost_agents.add(agent_id)
        self.world.lost_tasks += len(self._running.pop(agent_id, ()))

    def next_command(self) -> str:
        return f"sleep {TASK_S:g}"
