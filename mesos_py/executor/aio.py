"""The asyncio executor client, on which `ExecutorDriver` is built."""

from __future__ import annotations

import asyncio
import os
import random
import threading
import uuid
from collections.abc import AsyncIterator, Iterable
from types import TracebackType

from mesos_py.base.clock import Clock, SystemClock
from mesos_py.errors import Unavailable
from mesos_py.executor.environment import ExecutorEnvironment
from mesos_py.executor.link import ExecutorLink, Stop
from mesos_py.executor.session import Disconnected, ExecutorSession, Item
from mesos_py.telemetry import logs
from mesos_py.transport.inbox import Doorbell, Inbox
from mesos_py.transport.rpc import LINK_TIMEOUTS, LinkTimeouts
from mesos_py.v1.executor_pb2 import Event
from mesos_py.v1.types_pb2 import TaskStatus

log = logs.get("executor")


class ExecutorClient:
    """An executor's connection to its agent, as an asynchronous iterator of events.

    ```python
    async with ExecutorClient() as client:
        async for event in client:
            if event.type == Event.LAUNCH:
                client.send_status(task_status(event.launch.task, TASK_RUNNING))
    ```

    Events are the messages of executor.proto in the order sent, except HEARTBEAT, ACKNOWLEDGED and
    ERROR. A task group arrives as one LAUNCH_GROUP. Iteration ends after `stop` or SHUTDOWN, which
    is also generated when the agent is permanently lost. It raises Refused if the agent rejects the
    executor, or Unavailable if the agent was never reached.

    Leaving the block waits for all status updates to be acknowledged, for at most the shutdown
    grace period. Calls are thread-safe.
    """

    def __init__(
        self,
        environment: ExecutorEnvironment | None = None,
        *,
        timeouts: LinkTimeouts = LINK_TIMEOUTS,
        clock: Clock | None = None,
    ) -> None:
        """Create a client, which connects on entering `async with`.

        Args:
            environment: Settings from the agent. Read from `os.environ` by default.
            timeouts: Connection timeouts.
            clock: Source of status timestamps. Defaults to the system clock.

        Raises:
            InvalidValue: A required environment variable is missing or malformed.
        """
        self.environment = environment or ExecutorEnvironment.read(os.environ)
        self._session = ExecutorSession(
            self.environment.framework_id,
            self.environment.executor_id,
            clock=clock or SystemClock(),
            make_uuid=lambda: uuid.uuid4().bytes,
        )
        self._lock = threading.Lock()
        self._timeouts = timeouts
        self._inbox: Inbox[Item] = Inbox()
        self._wakeup = Doorbell(self._flush)
        self._link: ExecutorLink | None = None
        self._link_task: asyncio.Task[None] | None = None
        self._stop: Stop | None = None
        # Once set, calls raise Unavailable.
        self.failure: BaseException | None = None

    # ---- Calls ---------------------------------------------------------------

    def send_status(self, status: TaskStatus) -> None:
        """Send a task status update. Does nothing after `abort`.

        The client copies `status`, fills in the UUID, timestamp, source and ids, and resends the
        update after each reconnect until it is acknowledged.

        Raises:
            InvalidValue: The task is unknown to this executor, or the state is TASK_STAGING.
            TooLarge: The update exceeds the message size limit.
            Unavailable: The executor has failed.
        """
        self._raise_failure()
        if self._stop is Stop.ABORT:
            return
        with self._lock:
            self._session.send_status(status)
        self._wakeup.ring()

    def send_framework_message(self, data: bytes) -> None:
        """Send `data` to the scheduler. While disconnected, it is dropped with a warning."""
        self._raise_failure()
        with self._lock:
            sent = self._session.message(data)
        if not sent:
            log.warning("dropping framework message: not connected to the agent", bytes=len(data))
        self._wakeup.ring()

    @property
    def unacknowledged(self) -> int:
        """The number of status updates that the agent has not acknowledged."""
        return self._session.unacknowledged

    def kill_grace_s(self, kill: Event.Kill) -> float | None:
        """Return the grace period in seconds for a KILL event, or None if none is specified."""
        with self._lock:
            return self._session.kill_grace_s(kill)

    def stop(self) -> None:
        """Disconnect once all updates are acknowledged or the shutdown grace period expires."""
        self._request_stop(Stop.FLUSH)

    def abort(self) -> None:
        """Disconnect immediately, discarding unacknowledged updates."""
        self._request_stop(Stop.ABORT)

    def _raise_failure(self) -> None:
        if self.failure is not None:
            raise Unavailable(f"the executor has ended: {self.failure}") from self.failure

    # --- Lifecycle -------------------------------------------------------------------------------

    async def __aenter__(self) -> ExecutorClient:
        if self._link_task is not None:
            raise RuntimeError("a client can only be used once")
        self._link = ExecutorLink(
            self._session,
            self._lock,
            self.environment,
            self._inbox.put,
            self._inbox.room,
            timeouts=self._timeouts,
            random=random.random,
        )
        self._wakeup.connect(asyncio.get_running_loop())
        self._link_task = asyncio.create_task(self._run(self._link))
        if self._stop is not None:
            self._apply_stop(self._stop)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()
        assert self._link_task is not None
        await self._link_task

    def _request_stop(self, mode: Stop) -> None:
        with self._lock:
            if self._stop is not None and self._stop.value >= mode.value:
                return
            self._stop = mode
        self._wakeup.call(lambda: self._apply_stop(mode))

    def _apply_stop(self, mode: Stop) -> None:
        self._inbox.quiet()
        if self._link is not None:
            self._link.stop(mode)

    async def _run(self, link: ExecutorLink) -> None:
        failure: BaseException | None = None
        try:
            await link.run()
        except Exception as error:
            failure = error  # re-raised by the event iterator
        finally:
            self._inbox.end(failure)

    def _flush(self) -> None:
        if self._link is not None:
            self._link.awake()

    # ---- Events --------------------------------------------------------------

    async def __aiter__(self) -> AsyncIterator[Event]:
        async for batch in self.batches():
            for event in _events(batch):
                yield event
                if event.type == Event.SHUTDOWN:
                    return

    async def batches(self) -> AsyncIterator[list[Item]]:
        """Yield batches of events as received, including `Disconnected` markers.

        This is for building drivers. Most code should iterate over the client instead.
        """
        if self._link_task is None:
            raise RuntimeError("not started: use `async with`")
        async for batch in self._inbox.batches():
            yield batch


def _events(batch: Iterable[Item]) -> Iterable[Event]:
    for item in batch:
        if not isinstance(item, Disconnected):
            yield item
        elif item.final:
            yield Event(type=Event.SHUTDOWN)


__all__ = ["Disconnected", "Event", "ExecutorClient"]
