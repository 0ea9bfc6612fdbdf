"""Connection and reconnection of a scheduler to the leading master.

At most one stream is open at a time. Protocol decisions belong to `SchedulerSession`.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from mesos_py.base.address import Address, parse_address
from mesos_py.election import Backoff, Detector, Patience, rest
from mesos_py.election.standalone import StandaloneDetector
from mesos_py.errors import (
    InvalidValue,
    MasterUnreachable,
    MesosPyError,
    NotLeader,
    Refused,
    Unavailable,
    UnsupportedProtocol,
)
from mesos_py.scheduler.calls import SharedSession
from mesos_py.scheduler.session import Item
from mesos_py.scheduler.transports import Dial, RpcDial
from mesos_py.telemetry import logs
from mesos_py.transport.exchange import Conversation
from mesos_py.transport.rpc import LinkTimeouts
from mesos_py.v1 import scheduler_pb2 as pb

log = logs.get("scheduler.link")
T = TypeVar("T")

# Subscription errors that are not worth retrying.
FINAL = (InvalidValue, UnsupportedProtocol, Refused)
# Maximum number of redirects to follow without backing off.
MAX_HINTS = 3
# Time allowed for flushing writes on close.
LEAVE_S = 1.0


class Stop(enum.Enum):
    """The shutdown mode. A higher value overrides a lower one."""

    TEARDOWN = 1
    LEAVE = 2
    ABORT = 3


class SchedulerLink:
    """The loop that keeps a scheduler session subscribed until it is stopped.

    `dial` creates the transport to a master, `deliver` receives events, and `room` is awaited for
    backpressure. Use this class only on the event loop's thread.
    """

    def __init__(
        self,
        shared: SharedSession,
        detector: Detector,
        dial: Dial,
        deliver: Callable[[list[Item]], None],
        room: Callable[[], Awaitable[None]],
        *,
        timeouts: LinkTimeouts,
        connect_timeout_s: float | None,
        stop_timeout_s: float,
        random: Callable[[], float],
        election_timeout_s: float = 0.0,
    ) -> None:
        self._shared = shared
        self._session = shared.session
        self._detector = detector
        self._dial = dial
        self._deliver = deliver
        self._wait_for_capacity = room
        self._timeouts = timeouts
        self._connect_timeout_s = connect_timeout_s
        self._election_timeout_s = election_timeout_s
        self._electing = False
        self._stop_timeout_s = stop_timeout_s
        self._backoff = Backoff(timeouts.backoff_first_s, timeouts.backoff_cap_s, random)
        # A master that is re-registering thousands of agents can be this slow.
        self._response_timeout = Patience(timeouts.connect_s, timeouts.agent_silence_s)
        self._stop: Stop | None = None
        self._interrupt = asyncio.Event()
        self._stream: Conversation[pb.Calls, pb.Events] | None = None
        self._connected_at: float | None = None
        self._ever_connected = False
        self._expired = False
        self._torn_down = False
        self._redirects = 0
        self._tried: dict[str, str] = {}
        self._timers: list[asyncio.TimerHandle] = []

    # --- Control ---------------------------------------------------------------------------------

    def awake(self) -> None:
        """Deliver pending events and wake the writer after calls were queued."""
        with self._shared.lock:
            items, writable = self._session.take_items(), self._session.writable
        self._flush(items, writable)

    def stop(self, how: Stop) -> None:
        if self._stop is not None and self._stop.value >= how.value:
            return
        self._stop = how
        self._interrupt.set()
        if how is Stop.TEARDOWN:
            loop = asyncio.get_running_loop()
            self._timers.append(loop.call_later(self._stop_timeout_s, self._on_stop_timeout))
        stream = self._stream
        if stream is None:
            return
        if how is Stop.ABORT or (how is Stop.LEAVE and not self._session.subscribed):
            stream.cut(None)
        elif self._session.subscribed:
            self._finish(stream)

    async def run(self) -> None:
        """Maintain the subscription until stopped. Raises fatal errors."""
        if self._connect_timeout_s is not None:
            loop = asyncio.get_running_loop()
            self._timers.append(loop.call_later(self._connect_timeout_s, self._on_connect_timeout))
        try:
            while self._should_connect():
                if (address := await self._unless_interrupted(self._detector.leader())) is None:
                    continue
                if not isinstance(self._detector, StandaloneDetector):
                    # With ZooKeeper, a dead leader will be replaced by an election.
                    self._electing = True
                pause_s = self._on_stream_end(address, await self._run_stream(address))
                if pause_s:
                    await self._unless_interrupted(
                        rest(self._detector, address, pause_s, self._backoff)
                    )
        finally:
            for timer in self._timers:
                timer.cancel()
            if isinstance(self._dial, RpcDial):
                await self._dial.close()
            await self._detector.close()

    # ---- One stream ----------------------------------------------------------

    async def _run_stream(self, address: Address) -> MesosPyError | None:
        transport = self._dial(address)
        with self._shared.lock:
            opening = self._session.opening()
        self._connected_at = None
        take = partial(self._take_calls, transport.batch_calls)
        stream = transport.converse(opening, take, self._receive, self._response_timeout.now_s)
        self._stream = stream
        leader_watch = asyncio.create_task(self._watch_leader(stream, address))
        error: MesosPyError | None = None
        try:
            error = await stream.run()
        finally:
            leader_watch.cancel()
            await asyncio.gather(leader_watch, return_exceptions=True)
            self._stream = None
            if stream.unanswered and transport.is_up:
                self._response_timeout.exhausted()
            transport.not_leader = isinstance(error, NotLeader)
            await transport.close()
            with self._shared.lock:
                self._session.lost("the connection was closed" if error is None else error.message)
                items = self._session.take_items()
            self._flush(items, writable=False)
        return error

    def _take_calls(self, max_calls: int) -> pb.Calls | None:
        with self._shared.lock:
            calls = self._session.take_calls(max_calls)
            tearing_down = self._session.tearing_down
        if calls is not None and tearing_down:
            self._torn_down = calls.calls[-1].type == pb.Call.TEARDOWN
        return calls

    async def _receive(self, batch: pb.Events) -> None:
        with self._shared.lock:
            was_standby = self._session.standing_by
            self._session.receive(batch.events)
            items, writable = self._session.take_items(), self._session.writable
        stream = self._stream
        assert stream is not None
        if self._session.fatal is not None:
            stream.cut(self._session.fatal)
        elif self._session.linked and self._connected_at is None:
            for event in batch.events:
                if event.type in (pb.Event.SUBSCRIBED, pb.Event.STANDBY):
                    reply = event.standby if event.type == pb.Event.STANDBY else event.subscribed
                    self._detector.accepted(reply.master_info)
            self._on_connected(stream)
        if was_standby and self._session.subscribed:
            log.info("promoted from standby to active", framework=self._session.framework_id)
        self._flush(items, writable)
        await self._wait_for_capacity()

    def _on_connected(self, stream: Conversation[pb.Calls, pb.Events]) -> None:
        """Handle acceptance by a master, as the active instance or a standby."""
        self._connected_at = asyncio.get_running_loop().time()
        self._response_timeout.answered()
        self._ever_connected = True
        self._redirects = 0
        stream.expect(self._timeouts.missed_heartbeats * self._session.heartbeat_s)
        subscribed = self._session.subscribed
        message = "subscribed" if subscribed else "standing by"
        log.info(message, framework=self._session.framework_id)
        if self._stop is Stop.TEARDOWN and subscribed:
            self._finish(stream)
        elif self._stop is Stop.TEARDOWN:
            log.warning("skipping teardown: another instance is active")
            stream.cut(None)
        elif self._stop is not None:
            stream.cut(None)

    async def _watch_leader(
        self, stream: Conversation[pb.Calls, pb.Events], address: Address
    ) -> None:
        """Close the stream as soon as another master is elected."""
        async for leader in self._detector.watch():
            # While the leader is unknown, keep the stream until heartbeats stop.
            if leader is not None and leader != address:
                stream.cut(NotLeader(str(leader)))

    def _finish(self, stream: Conversation[pb.Calls, pb.Events]) -> None:
        # A healthy master closes the stream right after TEARDOWN. Use half of the timeout, to leave
        # time for a retry.
        teardown = self._stop is Stop.TEARDOWN
        stream.finish(self._stop_timeout_s / 2 if teardown else LEAVE_S)

    def _flush(self, items: list[Item], writable: bool) -> None:
        if items:
            self._deliver(items)
        if writable and self._stream is not None:
            self._stream.wake()

    # ---- Between streams -----------------------------------------------------

    def _should_connect(self) -> bool:
        """Return whether to make another connection attempt. Raises after the connect timeout."""
        match self._stop:
            case None:
                if self._expired:
                    raise self._unreachable()
                return True
            case Stop.TEARDOWN:
                # There is nothing to tear down without an id, or if another instance is active.
                wanted = self._session.tearing_down and bool(self._session.framework_id)
                return wanted and not self._torn_down
            case _:
                return False

    def _unreachable(self) -> MasterUnreachable:
        tried = "; ".join(f"{address}: {reason}" for address, reason in self._tried.items())
        tried = tried or self._detector.problem or "none is known"
        return MasterUnreachable(
            f"no master within {self._connect_timeout_s:g} s ({tried})",
            addresses=list(self._tried),
        )

    def _on_stream_end(self, address: Address, error: MesosPyError | None) -> float:
        """Handle the end of a stream: raise a fatal error or return the reconnect delay."""
        if self._stop is not None:
            self._update_teardown(error)
            # Retry TEARDOWN until its timeout.
            return self._timeouts.backoff_first_s if self._should_connect() else 0
        if error is None:
            error = Unavailable(f"{address} ended the subscription")
        if self._session.fatal is not None:
            raise self._session.fatal
        uptime_s = self._uptime_s()
        if uptime_s is None and isinstance(error, FINAL):
            raise error
        if self._expired:
            # An earlier error is more informative than the timeout.
            self._tried.setdefault(str(address), error.message)
        else:
            self._tried[str(address)] = error.message
        self._electing |= isinstance(error, NotLeader)
        if isinstance(error, NotLeader) and self._follow_redirect(error, address):
            return 0
        self._detector.failed(address)
        if uptime_s is not None and uptime_s >= self._timeouts.backoff_cap_s:
            self._backoff.reset()
        pause_s = self._backoff.next()
        log.warning(
            "cannot connect to the master"
            if uptime_s is None
            else "lost the connection to the master",
            master=str(address),
            why=error.message,
            again_in_s=round(pause_s, 3),
        )
        return pause_s

    def _update_teardown(self, error: MesosPyError | None) -> None:
        if self._session.fatal is not None and self._stop is Stop.TEARDOWN:
            # "Framework has been removed": an earlier TEARDOWN has arrived.
            self._torn_down = True
        elif self._torn_down and isinstance(error, Unavailable):
            # TEARDOWN may have been lost.
            self._torn_down = False

    def _follow_redirect(self, error: NotLeader, contacted: Address) -> bool:
        """Follow a redirect to the leader. Return False if it is missing, invalid or loops."""
        if error.leader is None:
            return False
        self._redirects += 1
        leader = contacted
        with contextlib.suppress(InvalidValue):
            leader = parse_address(error.leader, "leader")
        if leader == contacted or self._redirects > MAX_HINTS:
            self._redirects = 0
            return False
        log.info("redirected to the leading master", asked=str(contacted), leader=str(leader))
        self._detector.hint(leader)
        return True

    def _uptime_s(self) -> float | None:
        if self._connected_at is None:
            return None
        return asyncio.get_running_loop().time() - self._connected_at

    async def _unless_interrupted(self, work: Awaitable[T]) -> T | None:
        """Await `work`, or return None if a stop or the connect timeout interrupts it."""
        task = asyncio.ensure_future(work)
        interrupt = asyncio.ensure_future(self._interrupt.wait())
        try:
            await asyncio.wait({task, interrupt}, return_when=asyncio.FIRST_COMPLETED)
            return task.result() if task.done() else None
        finally:
            self._interrupt.clear()
            for each in (task, interrupt):
                each.cancel()
            await asyncio.gather(task, interrupt, return_exceptions=True)

    def _on_connect_timeout(self) -> None:
        """Handle the connect timeout, extending it once if an election is in progress."""
        if self._ever_connected:
            return
        if self._electing and self._election_timeout_s:
            extra_s, self._election_timeout_s = self._election_timeout_s, 0.0
            self._connect_timeout_s = (self._connect_timeout_s or 0.0) + extra_s
            self._timers.append(
                asyncio.get_running_loop().call_later(extra_s, self._on_connect_timeout)
            )
            return
        self._expired = True
        self._interrupt.set()
        if self._stream is not None:
            timeout_error = Unavailable(f"no response within {self._connect_timeout_s:g} s")
            self._stream.cut(timeout_error)

    def _on_stop_timeout(self) -> None:
        """Abort when TEARDOWN could not be delivered in time."""
        log.warning(
            "TEARDOWN was not confirmed: tasks may run until the failover timeout",
            framework=self._session.framework_id,
            failover_timeout_s=self._session.wants.info().failover_timeout,
        )
        self.stop(Stop.ABORT)


__all__ = ["SchedulerLink", "Stop"]
