"""A scriptable agent for testing executors, using real gRPC on a Unix socket.

```python
with FakeAgent(tmp_path) as agent:
    driver = ExecutorDriver(MyExecutor(), agent.environment)
    driver.start()
    agent.wait_for_subscription()
    agent.launch(make_task("t1", executor=make_executor()))
    agent.wait_for_status("t1", TASK_FINISHED)
    agent.shutdown()
```
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Self

import grpc.aio

from mesos_py.executor.environment import ExecutorEnvironment
from mesos_py.model.task_states import TaskState
from mesos_py.testing.builders import make_executor
from mesos_py.testing.fake_server import FakeServer
from mesos_py.testing.loop_thread import PATIENCE_S
from mesos_py.v1.executor_pb2 import Call, Event, Events
from mesos_py.v1.executor_pb2_grpc import (
    ExecutorServiceServicer,
    add_ExecutorServiceServicer_to_server,
)
from mesos_py.v1.types_pb2 import (
    AgentID,
    AgentInfo,
    ContainerID,
    DurationInfo,
    FrameworkID,
    FrameworkInfo,
    KillPolicy,
    TaskGroupInfo,
    TaskID,
    TaskInfo,
    TaskStatus,
)


class FakeAgent(FakeServer[Call, Event]):
    """An agent that records an executor's calls and sends the events that a test requests.

    Use it as a context manager. `directory` holds the Unix socket, so its path must be short. The
    other arguments are fields of `ExecutorEnvironment`.

    Attributes:
        environment: Settings to pass to an in-process `ExecutorDriver`.
        acknowledging: Whether status updates are acknowledged automatically (default true).
    """

    def __init__(
        self,
        directory: Path,
        *,
        executor_id: str = "executor-1",
        framework_id: str = "framework-1",
        checkpoint: bool = False,
        recovery_timeout_s: float = 5.0,
        shutdown_grace_s: float = 5.0,
    ) -> None:
        super().__init__("fake agent")
        self.acknowledging = True
        self.environment = ExecutorEnvironment(
            agent_endpoint=f"unix:{directory / 'agent.sock'}",
            framework_id=framework_id,
            executor_id=executor_id,
            checkpoint=checkpoint,
            recovery_timeout_s=recovery_timeout_s,
            backoff_max_s=0.1,
            shutdown_grace_s=shutdown_grace_s,
            sandbox=str(directory),
        )

    def __enter__(self) -> Self:
        self._enter()
        return self

    @property
    def environ(self) -> dict[str, str]:
        """The environment variables for an executor that runs as a subprocess."""
        env = self.environment
        return {
            "MESOS_PY_EXECUTOR_ENDPOINT": env.agent_endpoint,
            "MESOS_FRAMEWORK_ID": env.framework_id,
            "MESOS_EXECUTOR_ID": env.executor_id,
            "MESOS_CHECKPOINT": "1" if env.checkpoint else "0",
            "MESOS_RECOVERY_TIMEOUT": f"{env.recovery_timeout_s}secs",
            "MESOS_SUBSCRIPTION_BACKOFF_MAX": f"{env.backoff_max_s}secs",
            "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": f"{env.shutdown_grace_s}secs",
            "MESOS_SANDBOX": env.sandbox,
        }

    # --- Received calls --------------------------------------------------------------------------

    def statuses(self, task_id: str | None = None) -> list[TaskStatus]:
        """Return the updates received so far, including duplicates, optionally for one task."""
        found = [call.update.status for call in self.calls if call.type == Call.UPDATE]
        return [s for s in found if task_id is None or s.task_id.value == task_id]

    def wait_for_status(
        self, task_id: str, state: TaskState.ValueType, timeout_s: float = PATIENCE_S
    ) -> TaskStatus:
        """Wait for and return the task's update in `state`. Raises AssertionError on timeout."""

        def wanted(call: Call) -> bool:
            status = call.update.status
            return (
                call.type == Call.UPDATE
                and status.task_id.value == task_id
                and status.state == state
            )

        found: Call = self._log.wait(wanted, 1, timeout_s)[0]
        return found.update.status

    # --- Events ----------------------------------------------------------------------------------

    def launch(self, *tasks: TaskInfo) -> None:
        """Send a LAUNCH event for each task."""
        self.send(*(Event(type=Event.LAUNCH, launch=Event.Launch(task=task)) for task in tasks))

    def launch_group(self, *tasks: TaskInfo) -> None:
        """Send the tasks in one LAUNCH_GROUP event."""
        group = TaskGroupInfo(tasks=tasks)
        launch = Event.LaunchGroup(task_group=group)
        self.send(Event(type=Event.LAUNCH_GROUP, launch_group=launch))

    def kill(self, task_id: str, grace_s: float | None = None) -> None:
        """Send KILL, optionally with a grace period in seconds."""
        kill = Event.Kill(task_id=TaskID(value=task_id))
        if grace_s is not None:
            grace = DurationInfo(nanoseconds=int(grace_s * 1e9))
            kill.kill_policy.CopyFrom(KillPolicy(grace_period=grace))
        self.send(Event(type=Event.KILL, kill=kill))

    def message(self, data: bytes) -> None:
        """Send a framework message to the executor."""
        self.send(Event(type=Event.MESSAGE, message=Event.Message(data=data)))

    def shutdown(self) -> None:
        """Send SHUTDOWN to the executor."""
        self.send(Event(type=Event.SHUTDOWN))

    def acknowledge(self, status: TaskStatus) -> None:
        """Acknowledge a status update, for tests that turn off `acknowledging`."""
        self.send(_acknowledged(status))

    def error(self, message: str) -> None:
        """Send ERROR and close the stream."""
        self.end_with(Event(type=Event.ERROR, error=Event.Error(message=message)))

    # ---- On the loop ---------------------------------------------------------

    def _bind(self, server: grpc.aio.Server) -> None:
        add_ExecutorServiceServicer_to_server(_Service(self), server)
        server.add_insecure_port(self.environment.agent_endpoint)

    def _batch(self, events: list[Event]) -> Events:
        return Events(events=events)

    def _answer(self, call: Call) -> list[Event]:
        subscribed = Event.Subscribed(
            executor_info=make_executor(self.environment.executor_id),
            framework_info=FrameworkInfo(
                name="test", id=FrameworkID(value=self.environment.framework_id)
            ),
            agent_info=AgentInfo(hostname="host-1", id=AgentID(value="agent-1")),
            container_id=ContainerID(value="container-1"),
        )
        events = [Event(type=Event.SUBSCRIBED, subscribed=subscribed)]
        if self.acknowledging:
            events += [_acknowledged(u.status) for u in call.subscribe.unacknowledged_updates]
        return events

    def _on_call(self, call: Call) -> None:
        if call.type == Call.UPDATE and self.acknowledging:
            self.reply(_acknowledged(call.update.status))


def _acknowledged(status: TaskStatus) -> Event:
    acknowledged = Event.Acknowledged(task_id=status.task_id, uuid=status.uuid)
    return Event(type=Event.ACKNOWLEDGED, acknowledged=acknowledged)


class _Service(ExecutorServiceServicer):
    def __init__(self, agent: FakeAgent) -> None:
        self._agent = agent

    async def Subscribe(self, request_iterator: Any, context: Any) -> AsyncIterator[Events]:
        async for batch in self._agent.serve(aiter(request_iterator), context):
            yield batch


__all__ = ["FakeAgent"]
