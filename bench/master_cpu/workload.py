"""The master_cpu workload: zero-length tasks, on grpcio streams that can be recorded."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from bench.kit.peers import Agent, Framework, Peer, World
from bench.master_cpu.recording import Script
from mesos_py.model.task_states import (
    TASK_FINISHED,
    TASK_RUNNING,
    TASK_STARTING,
    TaskState,
)
from mesos_py.resources import Resources
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, agent_pb2_grpc, scheduler_pb2_grpc
from mesos_py.v1 import types_pb2 as pb

# The state that an agent reports after each acknowledgement.
NEXT_STATE: Final[dict[int, TaskState.ValueType]] = {
    TASK_STARTING: TASK_RUNNING,
    TASK_RUNNING: TASK_FINISHED,
}
UPDATES_PER_TASK: Final = 3


@dataclass(frozen=True)
class Load:
    """Workload parameters of the master_cpu benchmark."""

    agents: int = 500
    frameworks: int = 20
    roles: int = 5
    # Tasks per agent.
    slots: int = 4
    warm_up_s: float = 6.0
    window_s: float = 5.0
    runs: int = 5


class InstantAgent(Agent):
    """An agent that advances a task to its next state on each acknowledgement."""

    def __init__(self, world: World, number: int, slots: int) -> None:
        super().__init__(world, number, slots)
        # Task ID -> (framework ID, last reported state)
        self._tasks: dict[str, tuple[str, TaskState.ValueType]] = {}

    def resources(self) -> Resources:
        # Tasks use no ports, so every accept leaves a remainder that is filtered for 5 s.
        return super().resources() + Resources.of(ports=[(31000, 31999)])

    def on_launch(
        self, framework: pb.FrameworkInfo, task: pb.TaskInfo, replies: list[agent_pb2.Call]
    ) -> None:
        replies.append(self._transition(framework.id.value, task.task_id.value, TASK_STARTING))

    def on_acknowledge(self, event: agent_pb2.Event, replies: list[agent_pb2.Call]) -> None:
        task_id = event.acknowledge.task_id.value
        framework_id, state = self._tasks.pop(task_id)
        if state in NEXT_STATE:
            replies.append(self._transition(framework_id, task_id, NEXT_STATE[state]))

    def _transition(
        self, framework_id: str, task_id: str, state: TaskState.ValueType
    ) -> agent_pb2.Call:
        self._tasks[task_id] = (framework_id, state)
        call = self.make_update(framework_id, task_id, state)
        if state == TASK_RUNNING:
            call.update.status.container_status.executor_pid = 4711
        elif state == TASK_FINISHED:
            call.update.status.message = "Command exited with status 0"
            call.update.status.exit_status.exit_code = 0
        return call


class InstantFramework(Framework):
    """A framework that launches `true` tasks and tolerates expired offers."""

    failover_timeout_s = 60.0

    def on_task_failed(self, status: pb.TaskStatus) -> None:
        """Report a failure, unless the offer expired, as it can on a slow machine."""
        if status.reason != pb.TaskStatus.REASON_INVALID_OFFERS:
            super().on_task_failed(status)


class RecordedStream:
    """A peer's grpcio stream, whose messages are added to `script` while `recording` is set.

    The first reply is delayed by `delay_s` so that agents do not run in lockstep.
    """

    def __init__(
        self, peer: Peer, master: str, recording: asyncio.Event, delay_s: float = 0.0
    ) -> None:
        self._peer = peer
        self._master = master
        self._recording = recording
        self._delay_s = delay_s
        self.script = Script(peer.kind)
        self.ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def run(self) -> None:
        peer, delay_s = self._peer, self._delay_s
        async with rpc.open_channel(self._master) as channel:
            call: Any = (
                agent_pb2_grpc.AgentServiceStub(channel).Connect()
                if isinstance(peer, Agent)
                else scheduler_pb2_grpc.SchedulerServiceStub(channel).Subscribe()
            )
            await call.write(peer.first_message())
            async for batch in call:
                if self._recording.is_set():
                    self.script.entries.append((False, batch))
                replies = peer.handle(batch.events)
                if peer.id and not self.ready.done():
                    self.ready.set_result(None)
                if replies is None:
                    continue
                if delay_s:
                    await asyncio.sleep(delay_s)
                    delay_s = 0.0
                if self._recording.is_set():
                    self.script.entries.append((True, replies))
                await call.write(replies)
        peer.ended()


async def while_running(
    groups: Sequence[Sequence[RecordedStream]], body: Callable[[], Awaitable[None]]
) -> None:
    """Start the groups of streams in order, run `body` and stop them; fail if one ends early."""
    tasks: list[asyncio.Task[None]] = []
    try:
        for group in groups:
            tasks += [asyncio.create_task(stream.run()) for stream in group]
            await _wait(asyncio.gather(*(stream.ready for stream in group)), tasks)
        await _wait(asyncio.ensure_future(body()), tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _wait(main: asyncio.Future[Any], tasks: Sequence[asyncio.Task[None]]) -> None:
    done, _ = await asyncio.wait([main, *tasks], return_when=asyncio.FIRST_COMPLETED)
    if main in done:
        await main
        return
    main.cancel()
    for task in done:
        await task
    raise RuntimeError("a stream ended unexpectedly")
