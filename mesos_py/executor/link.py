"""Connection and reconnection of an executor to its agent."""

from __future__ import annotations

import asyncio
import enum
import threading
from collections.abc import Awaitable, Callable
from typing import Final

from mesos_py.errors import (
    InvalidValue,
    MesosPyError,
    Refused,
    Unavailable,
    UnsupportedProtocol,
)
from mesos_py.executor.environment import ExecutorEnvironment
from mesos_py.executor.session import ExecutorSession, Item
from mesos_py.executor.transports import dial
from mesos_py.telemetry import logs
from mesos_py.transport.exchange import Conversation
from mesos_py.transport.rpc import LinkTimeouts
from mesos_py.v1 import executor_pb2 as pb

log = logs.get("executor.link")

# Subscription errors that are not worth retrying.
FINAL = (InvalidValue, UnsupportedProtocol, Refused)
# Timeout for the first connection to the agent.
FIRST_CONTACT_S: Final = 10.0
SHORTEST_PAUSE_S: Final = 0.05
# Time allowed for flushing writes on close.
LEAVE_S: Final = 1.0


class Stop(enum.Enum):
    """The shutdown mode: wait for acknowledgements, or close immediately."""

    FLUSH = 1
    ABORT = 2


class ExecutorLink:
    """The loop that keeps an executor session connected until it stops or the agent is lost.

    `deliver` receives events, and `room` is awaited for backpressure. Use this class only on the
    event loop's thread.
    """

    def __init__(
        self,
        session: ExecutorSession,
        lock: threading.Lock,
        environment: ExecutorEnvironment,
        deliver: Callable[[list[Item]], None],
        room: Callable[[], Awaitable[None]],
        *,
        timeouts: LinkTimeouts,
        random: Callable[[], float],
    ) -> None:
        self._session = session
        self._lock = lock
        self._environment = environment
        self._deliver = deliver
        self._wait_for_capacity = room
        self._timeouts = timeouts
        self._random = random
        self._stop: Stop | None = None
        self._stopped = asyncio.Event()
        self._stream: Conversation[pb.Calls, pb.Events] | None = None
        self._ever_connected = False
        self._timer: asyncio.TimerHandle | None = None

    # --- Control ---------------------------------------------------------------------------------

    def awake(self) -> None:
        """Deliver pending events and wake the writer after calls were queued."""
        with self._lock:
            items, writable = self._session.take_items(), self._session.writable
        self._flush(items, writable)

    def stop(self, how: Stop) -> None:
        if self._stop is not None and self._stop.value >= how.value:
            return
        self._stop = how
        self._stopped.set()
        if how is Stop.ABORT:
            if self._stream is not None:
                self._stream.cut(None)
            return
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._environment.shutdown_grace_s, self._on_stop_timeout)
        self._finish_if_flushed()

    async def run(self) -> None:
        """Maintain the connection until stopped or the agent is lost. Raises fatal errors."""
        loop = asyncio.get_running_loop()
        since = loop.time()
        try:
            while not self._should_stop():
                error, subscribed = await self._run_stream()
                if subscribed:
                    since = loop.time()
                if self._should_stop():
                    return
                error = error or Unavailable("the agent closed the connection")
                self._raise_if_final(error, subscribed)
                if loop.time() - since >= self._reconnect_timeout_s():
                    self._give_up(error)
                    return
                await self._back_off(error)
        finally:
            if self._timer is not None:
                self._timer.cancel()

    # ---- One stream ----------------------------------------------------------

    async def _run_stream(self) -> tuple[MesosPyError | None, bool]:
        transport = dial(self._environment)
        with self._lock:
            opening = self._session.opening()
        answer_s = self._timeouts.connect_s
        stream = transport.converse(opening, self._take_calls, self._receive, answer_s)
        self._stream = stream
        error: MesosPyError | None = None
        try:
            error = await stream.run()
        finally:
            self._stream = None
            await transport.close()
            with self._lock:
                subscribed = self._session.subscribed
                reason = "the connection was closed" if error is None else error.message
                self._session.lost(reason, final=False)
                items = self._session.take_items()
            self._flush(items, writable=False)
        return error, subscribed

    def _take_calls(self) -> pb.Calls | None:
        with self._lock:
            return self._session.take_calls()

    async def _receive(self, batch: pb.Events) -> None:
        with self._lock:
            self._session.receive(batch.events)
            items, writable = self._session.take_items(), self._session.writable
        stream = self._stream
        assert stream is not None
        if self._session.fatal is not None:
            stream.cut(self._session.fatal)
        elif self._session.subscribed:
            # Agents send no heartbeats; the socket closes when the agent exits.
            stream.expect(None)
            self._ever_connected = True
        self._flush(items, writable)
        self._finish_if_flushed()
        await self._wait_for_capacity()

    def _flush(self, items: list[Item], writable: bool) -> None:
        if items:
            self._deliver(items)
        if writable and self._stream is not None:
            self._stream.wake()

    # --- Shutdown --------------------------------------------------------------------------------

    def _finish_if_flushed(self) -> None:
        stream = self._stream
        if self._stop is Stop.FLUSH and stream is not None:
            if not self._session.subscribed and not self._session.unacknowledged:
                stream.cut(None)
            elif self._session.subscribed and not self._session.unacknowledged:
                stream.finish(LEAVE_S)

    def _should_stop(self) -> bool:
        """Return whether to stop connecting."""
        if self._session.fatal is not None:
            return self._stop is not None
        if self._stop is Stop.FLUSH:
            return not (self._session.unacknowledged and self._environment.checkpoint)
        return self._stop is Stop.ABORT

    def _raise_if_final(self, error: MesosPyError, subscribed: bool) -> None:
        if self._session.fatal is not None:
            raise self._session.fatal
        if not subscribed and isinstance(error, FINAL):
            raise error

    def _reconnect_timeout_s(self) -> float:
        """Return how long to keep trying to connect, in seconds."""
        if self._environment.checkpoint:
            return self._environment.recovery_timeout_s
        return 0.0 if self._ever_connected else FIRST_CONTACT_S

    def _give_up(self, error: MesosPyError) -> None:
        if not self._ever_connected:
            raise error
        log.warning("giving up on reconnecting to the agent", why=error.message)
        with self._lock:
            self._session.lost(error.message, final=True)
            items = self._session.take_items()
        self._flush(items, writable=False)

    async def _back_off(self, error: MesosPyError) -> None:
        pause_s = max(SHORTEST_PAUSE_S, self._environment.backoff_max_s * self._random())
        log.warning("not connected to the agent", why=error.message, again_in_s=round(pause_s, 3))
        try:
            async with asyncio.timeout(pause_s):
                await self._stopped.wait()
        except TimeoutError:
            pass

    def _on_stop_timeout(self) -> None:
        """Abort the connection when the shutdown grace period expires."""
        if self._session.unacknowledged:
            log.warning(
                "timed out waiting for status acknowledgements", count=self._session.unacknowledged
            )
        self.stop(Stop.ABORT)


__all__ = ["ExecutorLink", "Stop"]
