"""The transport-independent client side of a stream of calls and events.

This module handles writer wake-ups, liveness timeouts and closing. `grpc_stream` and
`mesos_py.http.exchange` implement the transports.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable

from mesos_py.errors import MesosPyError, Unavailable

# A check that runs this late means that this process was paused. The peer's messages may still be
# unread, so the timeout restarts.
LATE_S = 1.0
# The timeout is split into this many checks, so that a pause of any length costs at most one.
LOOKS = 4


class Conversation[Calls, Events](ABC):
    """One client stream, from its opening message until it closes.

    Use it only on the event loop's thread.

    Args:
        peer: Name of the peer, for error messages.
        opening: First message to send.
        take: Called after `wake` to get outgoing batches, until it returns None.
        receive: Called with each incoming batch. It may wait, to apply backpressure.
        answer_s: Timeout for the first response. `expect` sets the timeout after that.
    """

    def __init__(
        self,
        peer: str,
        *,
        opening: Calls,
        take: Callable[[], Calls | None],
        receive: Callable[[Events], Awaitable[None]],
        answer_s: float,
    ) -> None:
        self._peer = peer
        self._opening = opening
        self._take = take
        self._receive = receive
        self._response_timeout_s = answer_s
        self._idle_timeout_s: float | None = None
        self._loop = asyncio.get_running_loop()
        self._wake = asyncio.Event()
        self._abort_error: MesosPyError | None = None
        self._closed = False
        self._finishing = False
        self._close_timer: asyncio.TimerHandle | None = None
        self._last_received_s = self._loop.time()
        self._delivering = False
        self._liveness_timer: asyncio.TimerHandle | None = None
        # Start of the current idle period, and the number of checks since then.
        self._idle_since_s = self._last_received_s
        self._idle_checks = 0
        # Whether the first response timed out.
        self.unanswered = False

    def wake(self) -> None:
        """Notify the writer that `take` may have a batch."""
        self._wake.set()

    def expect(self, silence_s: float | None) -> None:
        """Abort the stream if nothing arrives for `silence_s`. None disables the timeout."""
        self._idle_timeout_s = silence_s
        if self._liveness_timer is not None:
            self._liveness_timer.cancel()
        if silence_s is not None:
            self._reset_liveness(self._loop.time())

    def finish(self, within_s: float) -> None:
        """Flush pending calls, half-close, and allow the peer `within_s` to close the stream."""
        if self._finishing:
            return
        self._finishing = True
        timed_out = Unavailable(f"{self._peer} did not end the stream in {within_s:g} s")
        self._close_timer = self._loop.call_later(within_s, self.cut, timed_out)
        self._wake.set()

    def cut(self, error: MesosPyError | None) -> None:
        """Abort the stream and make `run` return `error`. Later calls have no effect."""
        if self._closed:
            return
        self._closed = True
        self._abort_error = error
        self._break()

    @abstractmethod
    async def run(self) -> MesosPyError | None:
        """Run the stream until it ends. Return the error, or None if it was closed deliberately."""

    @abstractmethod
    def _break(self) -> None:
        """Cancel the I/O that `run` is waiting on, if any."""

    # --- For subclasses --------------------------------------------------------------------------

    def _start_liveness_checks(self) -> None:
        self._reset_liveness(self._last_received_s)

    async def _deliver(self, batch: Events) -> None:
        """Pass a batch to `receive`, suspending the liveness timeout while it runs."""
        self._last_received_s = self._loop.time()
        self._delivering = True
        await self._receive(batch)
        self._delivering = False
        self._last_received_s = self._loop.time()

    def _mark_closed(self) -> None:
        self._closed = True
        for timer in (self._liveness_timer, self._close_timer):
            if timer is not None:
                timer.cancel()

    @property
    def _limit_s(self) -> float:
        return self._response_timeout_s if self._idle_timeout_s is None else self._idle_timeout_s

    def _reset_liveness(self, since: float) -> None:
        self._idle_since_s, self._idle_checks = since, 0
        self._schedule_check(since)

    def _schedule_check(self, after_s: float) -> None:
        when = after_s + self._limit_s / LOOKS
        self._liveness_timer = self._loop.call_at(when, self._check_liveness, when)

    def _check_liveness(self, planned: float) -> None:
        now = self._loop.time()
        if self._delivering or now - planned > LATE_S:
            self._reset_liveness(now)
            return
        if self._last_received_s > self._idle_since_s:
            self._reset_liveness(self._last_received_s)
            return
        self._idle_checks += 1
        if self._idle_checks < LOOKS:
            self._schedule_check(now)
            return
        self.unanswered = self._idle_timeout_s is None
        problem, limit = "no response" if self.unanswered else "no messages", self._limit_s
        self.cut(Unavailable(f"{problem} from {self._peer} for {limit:g} s", address=self._peer))


def closed_by(peer: str) -> Unavailable:
    """Build the error for a stream that the peer closed unexpectedly."""
    return Unavailable(f"{peer} closed the connection", address=peer)


__all__ = ["Conversation", "closed_by"]
