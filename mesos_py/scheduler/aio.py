"""The asyncio scheduler client, on which `SchedulerDriver` is built."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import time
from collections.abc import AsyncIterator, Callable
from types import TracebackType
from typing import Final

from mesos_py.base.clock import Clock, SystemClock
from mesos_py.base.users import default_user
from mesos_py.election import Detector
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.scheduler import transports, validation
from mesos_py.scheduler.calls import SchedulerCalls, SharedSession
from mesos_py.scheduler.link import SchedulerLink, Stop
from mesos_py.scheduler.session import Disconnected, Item, SchedulerSession
from mesos_py.security.defaults import Defaults, default_master
from mesos_py.security.identity import Identity
from mesos_py.transport.inbox import Doorbell, Inbox
from mesos_py.transport.rpc import LINK_TIMEOUTS, LinkTimeouts
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import FrameworkInfo, TaskStatus
from mesos_py.version import VERSION

STOP_TIMEOUT_S: Final = 5.0
# Flush interval, so that a slow batch does not delay acknowledgements of handled updates.
ACKNOWLEDGE_AFTER_S: Final = 0.05
_RECONCILE_POLL_S: Final = 0.25


class SchedulerClient(SchedulerCalls):
    """A framework's subscription to the master, as an asynchronous iterator of events.

    ```python
    async with SchedulerClient(framework, "10.0.0.1:5060") as client:
        async for event in client:
            if event.type == Event.OFFERS:
                client.launch_tasks(event.offers.offers[0], task)
    ```

    The methods of `SchedulerCalls` are thread-safe and may be called before subscribing.

    Events are the messages of scheduler.proto in the order sent, except HEARTBEAT, ERROR and
    duplicates of acknowledged updates. Each resubscription yields SUBSCRIBED and invalidates all
    earlier offers. A standby instance receives STANDBY whenever its queue position changes, and its
    calls yield REFUSED. A CELL event has no content; read the new state with `cell`.

    The client reconnects indefinitely. Iteration ends after `stop` or `abort`, or raises a fatal
    error: Refused (rejected by the master or replaced by another instance), InvalidValue,
    UnsupportedProtocol, or MasterUnreachable (only with `connect_timeout_s`).

    Leaving the block normally or by cancellation tears the framework down, unless `stop` was
    already called. After any other exception, it stays registered for its failover timeout.
    """

    def __init__(
        self,
        framework: FrameworkInfo,
        master: str | Detector | None = None,
        *,
        implicit_acknowledgements: bool = True,
        standby: bool = False,
        connect_timeout_s: float | None = None,
        election_timeout_s: float = 0.0,
        stop_timeout_s: float = STOP_TIMEOUT_S,
        on_disconnected: Callable[[str], None] | None = None,
        timeouts: LinkTimeouts = LINK_TIMEOUTS,
        clock: Clock | None = None,
        identity: Identity | None = None,
    ) -> None:
        """Create a client, which connects on entering `async with`.

        Args:
            framework: Framework description. `name` is required. The user, host name and failover
                timeout (one hour) have defaults. Set `id` to take over from an earlier scheduler.
            master: `host:port[,host:port...]`, `zk://h1:p1,h2:p2/path` or a `Detector`. Use
                `http[s]://[principal:secret@]host:port[,...]` or `http[s]+zk://...` for the v1
                HTTP API, which also works with Apache Mesos. Defaults to MESOS_PY_MASTER, the
                identity's master, or 127.0.0.1:5060.
            implicit_acknowledgements: Acknowledge each update when the iteration moves past it. If
                false, call `acknowledge`.
            standby: Wait while another instance is active, and take over when it leaves. All
                instances must set this and use the same `framework.id`.
            connect_timeout_s: Timeout for first subscribing or becoming a standby. None waits
                indefinitely.
            election_timeout_s: Added to `connect_timeout_s` if an election is in progress.
            stop_timeout_s: How long `stop` tries to deliver TEARDOWN.
            on_disconnected: Called with the reason when the subscription is lost, in event order.
            timeouts: Connection, heartbeat and backoff settings.
            clock: Time source. Defaults to the system clock.
            identity: TLS settings, credentials, and the default master, role and user. Defaults to
                `Identity.from_environment()`.

        Raises:
            InvalidValue: `framework`, `master` or a timeout is invalid.
        """
        if standby and not framework.id.value:
            raise InvalidValue(
                "framework.id", "", "standby requires an explicit id shared by all instances"
            )
        if connect_timeout_s is not None:
            validation.seconds("connect_timeout_s", connect_timeout_s)
        validation.seconds("election_timeout_s", election_timeout_s)
        identity = identity or Identity.from_environment(
            master=master if isinstance(master, str) else None
        )
        if master is None:
            master = default_master(identity.defaults)
        shared = _session(
            framework, identity.defaults, clock or SystemClock(), implicit_acknowledgements, standby
        )
        super().__init__(shared, implicit_acknowledgements)
        self._detector, self._dial = transports.parse(master, identity)
        self._connect_timeout_s = connect_timeout_s
        self._election_timeout_s = election_timeout_s
        self._stop_timeout_s = stop_timeout_s
        self._timeouts = timeouts
        self._on_disconnected = on_disconnected
        self._link: SchedulerLink | None = None
        self._link_task: asyncio.Task[None] | None = None
        self._stop: Stop | None = None
        # Whether this instance is active, according to the events delivered so far.
        self._active = not standby
        self._inbox: Inbox[Item] = Inbox()
        self._wakeup = Doorbell(self._flush)
        self._shared.wake = self._wakeup.ring
        self._recheck: asyncio.TimerHandle | None = None
        self._reconcile_timer: asyncio.TimerHandle | None = None
        self._shared.notify_later = lambda s: self._wakeup.call(lambda: self._recheck_in(s))

    # --- Lifecycle -------------------------------------------------------------------------------

    async def __aenter__(self) -> SchedulerClient:
        if self._link_task is not None:
            raise RuntimeError("a client can only be used once")
        self._link = SchedulerLink(
            self._shared,
            self._detector,
            self._dial,
            self._inbox.put,
            self._inbox.room,
            timeouts=self._timeouts,
            connect_timeout_s=self._connect_timeout_s,
            election_timeout_s=self._election_timeout_s,
            stop_timeout_s=self._stop_timeout_s,
            random=random.random,
        )
        self._wakeup.connect(asyncio.get_running_loop())
        self._link_task = asyncio.create_task(self._run(self._link))
        self._flush()
        if self._stop is not None:
            self._apply_stop(self._stop)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if error is None or isinstance(error, asyncio.CancelledError):
            self.stop()
        else:
            self.abort()
        assert self._link_task is not None
        await self._link_task

    def stop(self, failover: bool = False) -> None:
        """Start shutting down. Returns immediately; leaving the block waits for completion.

        By default, this tears down the framework and kills its tasks. With `failover`, tasks keep
        running and a scheduler with the same framework id can take over within the failover
        timeout. Stopping a standby never affects the framework.
        """
        self._request_stop(Stop.LEAVE if failover else Stop.TEARDOWN)

    def abort(self) -> None:
        """Disconnect without sending queued calls. Tasks keep running, as with `failover`."""
        self._request_stop(Stop.ABORT)

    def _request_stop(self, mode: Stop) -> None:
        with self._shared.lock:
            # The implicit stop in `__aexit__` must not override `stop(failover=True)`.
            if self._stop is Stop.ABORT or (self._stop is not None and mode is not Stop.ABORT):
                return
            if mode is Stop.TEARDOWN and not self._active:
                mode = Stop.LEAVE
            self._stop = mode
            self._shared.session.close(teardown=mode is Stop.TEARDOWN)
        self._wakeup.call(lambda: self._apply_stop(mode))

    def _apply_stop(self, mode: Stop) -> None:
        self._inbox.quiet()
        if self._link is not None:
            self._link.stop(mode)

    async def _run(self, link: SchedulerLink) -> None:
        failure: BaseException | None = None
        try:
            await link.run()
        except Exception as error:
            failure = error  # re-raised by the event iterator
        finally:
            for timer in (self._recheck, self._reconcile_timer):
                if timer is not None:
                    timer.cancel()
            # Calls do nothing from now on.
            with self._shared.lock:
                self._shared.session.close(teardown=False)
            self._inbox.end(failure)

    # ---- Events --------------------------------------------------------------

    async def __aiter__(self) -> AsyncIterator[Event]:
        acks = Acknowledgements(self._acknowledge)
        try:
            async for batch in self.batches():
                for item in batch:
                    if isinstance(item, Disconnected):
                        if self._on_disconnected is not None:
                            self._on_disconnected(item.reason)
                        continue
                    self._delivering(item)
                    yield item
                    if self._implicit and item.type == Event.UPDATE:
                        acks.add(item.update.status)
                    elif self._implicit and item.type == Event.UPDATE_OPERATION_STATUS:
                        self._acknowledge_operation(item.update_operation_status.status)
                acks.flush()
        except MesosPyError as error:
            self._shared.failure = error
            raise
        finally:
            if self._shared.failure is None:
                acks.flush()

    async def batches(self) -> AsyncIterator[list[Item]]:
        """Yield batches of events as received, including `Disconnected` markers.

        Updates are not acknowledged. This is for building drivers; most code should iterate over
        the client instead.
        """
        if self._link_task is None:
            raise RuntimeError("not started: use `async with`")
        async for batch in self._inbox.batches():
            yield batch

    def _delivering(self, item: Item) -> None:
        """Update the standby status and pending reconciliation just before `item` is delivered.

        A standby counts as active only once the caller has seen SUBSCRIBED. Stopping an active
        scheduler can tear down the framework, which a caller that stops a standby does not expect.
        """
        if isinstance(item, Disconnected):
            return
        if item.type in (Event.SUBSCRIBED, Event.STANDBY):
            with self._shared.lock:
                self._active = item.type == Event.SUBSCRIBED
        elif item.type == Event.UPDATE and self._shared.session.reconciling:
            with self._shared.lock:
                self._shared.session.delivered(item.update.status)

    def _recheck_in(self, delay_s: float) -> None:
        loop = asyncio.get_running_loop()
        if self._recheck is not None:
            if self._recheck.when() <= loop.time() + delay_s:
                return
            self._recheck.cancel()
        self._recheck = loop.call_later(delay_s, self._recheck_now)

    def _recheck_now(self) -> None:
        self._recheck = None
        with self._shared.lock:
            self._shared.session.notify_cell()
        self._flush()

    def _repeat_reconciliation(self) -> None:
        self._reconcile_timer = None
        with self._shared.lock:
            self._shared.session.repeat_reconciliation()
        self._flush()

    def _flush(self) -> None:
        if self._link is None:
            return
        self._link.awake()
        if self._reconcile_timer is None and self._shared.session.reconciling:
            loop = asyncio.get_running_loop()
            self._reconcile_timer = loop.call_later(_RECONCILE_POLL_S, self._repeat_reconciliation)


class Acknowledgements:
    """A buffer that batches status update acknowledgements into one message."""

    def __init__(self, send: Callable[[list[TaskStatus]], None]) -> None:
        self._send = send
        self._statuses: list[TaskStatus] = []
        self._since = time.monotonic()

    def add(self, status: TaskStatus) -> None:
        if status.uuid:
            self._statuses.append(status)
        if time.monotonic() - self._since > ACKNOWLEDGE_AFTER_S:
            self.flush()

    def flush(self) -> None:
        self._since = time.monotonic()
        if self._statuses:
            statuses, self._statuses = self._statuses, []
            self._send(statuses)


def _session(
    framework: FrameworkInfo,
    defaults: Defaults,
    clock: Clock,
    implicit_acknowledgements: bool,
    standby: bool,
) -> SharedSession:
    """Create the shared session. Raises InvalidValue if `framework` is invalid."""
    user, hostname = defaults.user or default_user(), socket.gethostname()
    session = SchedulerSession(
        validation.complete_framework(framework, user, hostname, defaults.role),
        clock=clock,
        client=f"mesos-py {VERSION}",
        instance=os.urandom(8).hex(),
        implicit_acknowledgements=implicit_acknowledgements,
        standby=standby,
    )
    return SharedSession(session, user, hostname, defaults.role)


__all__ = ["Acknowledgements", "Disconnected", "Event", "SchedulerClient", "default_user"]
