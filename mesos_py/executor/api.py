"""What a custom executor implements."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from mesos_py.v1.types_pb2 import AgentInfo, ExecutorInfo, FrameworkInfo, TaskInfo

if TYPE_CHECKING:
    # Only the name of a type: the driver is built on this module.
    from mesos_py.executor.driver import ExecutorDriver


class Executor:
    """Base class of custom executors. Override the callbacks that you need.

    Callbacks run one at a time on the driver's callback thread, in the order of the agent's events.
    A `launch_task` that blocks therefore delays `kill_task`. Run tasks in your own threads or
    processes; any thread may call `driver.send_status`.

    An exception from a callback is logged, stops the driver, and is re-raised by
    `ExecutorDriver.run` and `join`.
    """

    def registered(
        self,
        driver: ExecutorDriver,
        executor_info: ExecutorInfo,
        framework_info: FrameworkInfo,
        agent_info: AgentInfo,
    ) -> None:
        """Handle the initial registration with the agent. Called once, before other callbacks."""

    def reregistered(self, driver: ExecutorDriver, agent_info: AgentInfo) -> None:
        """Handle reconnection to the agent after `disconnected`."""

    def disconnected(self, driver: ExecutorDriver) -> None:
        """Handle loss of the connection to the agent.

        If the framework uses checkpointing, keep tasks running: the driver tries to reconnect for
        MESOS_RECOVERY_TIMEOUT. Otherwise, or after that timeout, `shutdown` follows.
        """

    def launch_task(self, driver: ExecutorDriver, task: TaskInfo) -> None:
        """Start a task.

        Send a status update when the task is running and another when it ends. This is called once
        per launch, even across reconnects.
        """

    def launch_group(self, driver: ExecutorDriver, tasks: Sequence[TaskInfo]) -> None:
        """Start all tasks of a task group together.

        The executor decides how the exit of one task affects the others. The default implementation
        calls `launch_task` for each.
        """
        for task in tasks:
            self.launch_task(driver, task)

    def kill_task(self, driver: ExecutorDriver, task_id: str, grace_s: float | None) -> None:
        """Terminate a task gracefully and report TASK_KILLED.

        `grace_s` is the number of seconds to wait before killing it forcibly, or None if
        unspecified. Ignore duplicate calls and calls for tasks that have already ended.
        """

    def framework_message(self, driver: ExecutorDriver, data: bytes) -> None:
        """Handle a message from the scheduler. Delivery is best effort."""

    def shutdown(self, driver: ExecutorDriver) -> None:
        """Terminate all tasks and report their final states. The driver stops afterwards.

        Called when the framework or the agent shuts the executor down, or when the agent is
        permanently lost. The agent kills all remaining processes once the shutdown grace period (5
        s unless set in `ExecutorInfo`) has passed since its request.
        """

    def error(self, driver: ExecutorDriver, message: str) -> None:
        """Handle a fatal error, such as rejection by the agent.

        Called at most once, as the last callback. `run` and `join` raise the same error.
        """


__all__ = ["Executor"]
