"""Schedule TLS handshakes, because thousands at once would block the event loop for a minute.

An idle server runs each handshake step immediately, on the event loop. A busy server sends the
steps to a worker thread, which can use another core because `ssl` releases the GIL.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Protocol

from master.api.runtime.fair_queue import FairQueue

# While handshakes are backlogged, the backlog is reported at this interval.
BACKLOG_S: Final = 1.0
# The number of handshake steps that are handed to the worker thread at a time.
BATCH: Final = 16
# The maximum number of handshake steps handed to the worker thread. Too few would leave the thread
# idle during a long event loop iteration. With too many, clients would time out before their step
# runs.
MAX_RUNNING: Final = 128
# The time budget for `finish_step` calls in each event loop iteration. It is separate from
# `FairQueue`'s budget, so that traffic from connected agents cannot starve agents that are still
# connecting.
FINISH_S: Final = 0.01


class Handshake(Protocol):
    """A handshake that advances in steps. None of its methods may raise."""

    def begin_step(self) -> bool:
        """Prepare the client's buffered messages, or return False if the client has left."""
        ...

    def run_step(self) -> None:
        """Do the cryptography. This is the only method that may run in the worker thread."""
        ...

    def finish_step(self) -> None:
        """Send the reply, and establish or reject the connection if the handshake has ended."""
        ...

    def abort(self) -> None: ...


class Handshakes:
    """The unfinished handshakes of a server.

    `fair_queue` tells whether the server is busy. `rejected` receives the peer's address and the
    reason for a failed handshake.
    """

    def __init__(
        self,
        fair_queue: FairQueue,
        rejected: Callable[[str, str], None],
        on_backlog: Callable[[], None] = lambda: None,
    ) -> None:
        self.rejected = rejected
        self.timeouts: dict[Handshake, asyncio.TimerHandle] = {}
        self._fair_queue = fair_queue
        self._on_backlog = on_backlog
        self._loop = asyncio.get_running_loop()
        self._finishing: deque[Handshake] = deque()
        self._new: dict[Handshake, None] = {}
        # One thread limits a flood of handshakes to one core. The thread starts on first use.
        self._worker = ThreadPoolExecutor(1, "tls-handshakes")
        self._running = 0
        self._returned: deque[Handshake] = deque()
        self._dispatch_due = False
        # When to report the backlog next, or None while nothing is queued or running.
        self._report_s: float | None = None

    def schedule(self, handshake: Handshake, *, started: bool) -> None:
        """Run a handshake's next step now, or queue the step if the server is busy."""
        if self._report_s is None:
            if self._fair_queue.can_run_now():
                if handshake.begin_step():
                    handshake.run_step()
                    handshake.finish_step()
                return
            self._report_s = self._loop.time() + BACKLOG_S
        self._dispatch_soon()
        if started:
            self._finishing.append(handshake)
        else:
            self._new[handshake] = None

    def remove(self, handshake: Handshake) -> None:
        self._new.pop(handshake, None)
        if (timeout := self.timeouts.pop(handshake, None)) is not None:
            timeout.cancel()

    def abort_all(self) -> None:
        """Abort all unfinished handshakes and stop the worker thread. Called at shutdown."""
        for handshake in list(self.timeouts):
            handshake.abort()
        self._worker.shutdown(wait=False)

    def _dispatch_soon(self) -> None:
        if not self._dispatch_due:
            self._dispatch_due = True
            self._loop.call_soon(self._dispatch)

    def _dispatch(self) -> None:
        """Finish completed handshake steps, start more in the worker, and report any backlog."""
        self._dispatch_due = False
        self._finish_steps()
        while self._running + BATCH <= MAX_RUNNING and (batch := self._next_batch()):
            self._running += len(batch)
            done = self._loop.run_in_executor(self._worker, _run_steps, batch)
            done.add_done_callback(self._batch_done)
        if not self._running:
            self._report_s = None
        elif self._report_s is not None and self._loop.time() >= self._report_s:
            self._report_s = self._loop.time() + BACKLOG_S
            self._on_backlog()

    def _next_batch(self) -> list[Handshake]:
        batch: list[Handshake] = []
        while len(batch) < BATCH and (self._finishing or self._new):
            # Serve the newest client first. The oldest client may be about to time out, which would
            # waste the handshake.
            handshake = self._finishing.popleft() if self._finishing else self._new.popitem()[0]
            if handshake.begin_step():
                batch.append(handshake)
        return batch

    def _batch_done(self, done: asyncio.Future[list[Handshake]]) -> None:
        self._returned.extend(done.result())
        self._dispatch_soon()

    def _finish_steps(self) -> None:
        until_s = self._loop.time() + FINISH_S
        while self._returned:
            self._running -= 1
            self._returned.popleft().finish_step()
            if self._returned and self._loop.time() >= until_s:
                self._dispatch_soon()
                return


def _run_steps(batch: list[Handshake]) -> list[Handshake]:
    for handshake in batch:
        handshake.run_step()
    return batch
