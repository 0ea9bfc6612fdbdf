"""The `Executor` callback interface and the threaded driver that runs it."""

from __future__ import annotations

from collections.abc import Sequence

from mesos_py.base.callback_names import check_callbacks
from mesos_py.base.clock import Clock
from mesos_py.errors import MesosPyError
from mesos_py.executor.aio import ExecutorClient
from mesos_py.executor.environment import ExecutorEnvironment
from mesos_py.executor.session import Disconnected, Item
from mesos_py.transport.driver_threads import CallbackDriver
from mesos_py.transport.rpc import LINK_TIMEOUTS, LinkTimeouts
from mesos_py.v1.executor_pb2 import Event
from mesos_py.v1.types_pb2 import AgentInfo, ExecutorInfo, FrameworkInfo, TaskInfo, TaskStatus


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


class ExecutorDriver(CallbackDriver[Item]):
    """A driver that connects an `Executor` to the agent that started this process.

    ```python
    if __name__ == "__main__":
        ExecutorDriver(MyExecutor()).run()
    ```

    The driver ends normally after `Executor.shutdown`, `stop` or `abort`. It fails if a callback
    raises, or if the agent rejects the executor or is never reached; `run` and `join` then raise
    the cause. Calls are thread-safe.
    """

    def __init__(
        self,
        executor: Executor,
        environment: ExecutorEnvironment | None = None,
        *,
        timeouts: LinkTimeouts = LINK_TIMEOUTS,
        clock: Clock | None = None,
    ) -> None:
        """Create a driver, which connects on `start` or `run`.

        Args:
            executor: Receiver of the callbacks.
            environment: Settings from the agent. Read from `os.environ` by default.
            timeouts: Connection timeouts.
            clock: Source of status timestamps. Defaults to the system clock.

        Raises:
            InvalidValue: A required environment variable is missing or malformed.
        """
        self._client = ExecutorClient(environment, timeouts=timeouts, clock=clock)
        super().__init__(f"executor {self._client.environment.executor_id}")
        check_callbacks(executor, Executor)
        self._executor = executor
        self._registered = False

    @property
    def environment(self) -> ExecutorEnvironment:
        """The settings that the agent passed to this executor at launch."""
        return self._client.environment

    # ---- Calls ---------------------------------------------------------------

    def send_status(self, status: TaskStatus) -> None:
        """Send a task status update.

        The driver copies `status`, fills in the UUID, timestamp, source and ids, and resends the
        update after each reconnect until it is acknowledged.

        Raises:
            InvalidValue: The task is unknown to this executor, or the state is TASK_STAGING.
            TooLarge: The update exceeds the message size limit.
            Unavailable: The driver has failed.
        """
        self._client.send_status(status)

    def send_framework_message(self, data: bytes) -> None:
        """Send `data` to the scheduler. While disconnected, it is dropped with a warning."""
        self._client.send_framework_message(data)

    def stop(self) -> None:
        """Stop once all updates are acknowledged or the shutdown grace period expires.

        Returns immediately; use `join` to wait. No further callbacks are made. This is safe to call
        from a callback.
        """
        self._stopping = True
        self._run_or_defer(self._client.stop)

    def abort(self) -> None:
        """Stop immediately, discarding unacknowledged updates."""
        self._stopping = True
        self._client.abort()

    # --- CallbackDriver hooks --------------------------------------------------------------------

    async def _link(self) -> None:
        async with self._client:
            async for batch in self._client.batches():
                await self._enqueue(batch)

    def _dispatch(self, batch: list[Item]) -> None:
        try:
            for item in batch:
                if self._stopping:
                    break
                self._dispatch_item(item)
        finally:
            self._run_deferred()

    def _dispatch_item(self, item: Item) -> None:
        executor = self._executor
        if isinstance(item, Disconnected):
            if item.final:
                self._shut_down()
            else:
                executor.disconnected(self)
        elif item.type == Event.LAUNCH:
            executor.launch_task(self, item.launch.task)
        elif item.type == Event.LAUNCH_GROUP:
            executor.launch_group(self, list(item.launch_group.task_group.tasks))
        elif item.type == Event.KILL:
            grace_s = self._client.kill_grace_s(item.kill)
            executor.kill_task(self, item.kill.task_id.value, grace_s)
        elif item.type == Event.MESSAGE:
            executor.framework_message(self, item.message.data)
        elif item.type == Event.SHUTDOWN:
            self._shut_down()
        elif self._registered:
            executor.reregistered(self, item.subscribed.agent_info)
        else:
            self._registered = True
            subscribed = item.subscribed
            executor.registered(
                self, subscribed.executor_info, subscribed.framework_info, subscribed.agent_info
            )

    def _shut_down(self) -> None:
        self._executor.shutdown(self)
        self.stop()

    def _link_ended(self, error: BaseException | None) -> None:
        if error is not None:
            text = error.message if isinstance(error, MesosPyError) else repr(error)
            self._executor.error(self, text)
        self._client.failure = error

    def _cut(self) -> None:
        # Updates that are already queued are still sent.
        self._client.failure = self._failure
        self._client.stop()

    def _interrupted(self) -> None:
        self.stop()


__all__ = ["Executor", "ExecutorDriver"]
