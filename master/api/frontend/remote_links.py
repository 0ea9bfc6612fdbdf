"""The scheduling process's side of one front end's scheduler and agent streams (links).

Messages for all streams arrive and leave in flat lists. This avoids accessing a per-stream
transport object for each message, which would cause a CPU cache miss in a large cluster.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from master.api.frontend import channel
from master.api.frontend.channel import Channel
from master.api.http2 import frames
from master.api.http2.handlers import trailer_of
from master.api.runtime.links import log_closed
from master.api.stream_handler import StreamHandler, Streams
from mesos_py.errors import MesosPyError
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs

log = logs.get("master.links")

# The clock and the leader lease are read again after this many calls or bytes.
SLICE_CALLS: Final = 32
SLICE_BYTES: Final = 16 * 1024


@dataclass(slots=True)
class Input:
    """One batch of input from a front end. No later batch mentions a stream listed in `closed`."""

    # The monotonic time at which the first input reached the front end.
    since_s: float
    # `messages[i]` came from `links[i]`. The agents' messages come first.
    links: list[int]
    messages: list[bytes]
    from_agents: int
    half_closed: list[int]
    closed: list[int]
    # The number of peers that were disconnected for reading too slowly.
    overflows: int = 0
    # Whether the streams in `closed` ended because the front-end process died.
    crashed: bool = False
    # The number of messages that have been handled.
    position: int = 0


class RemoteLinks:
    """The scheduler and agent streams that one front end serves during one leader term.

    `child_links.ChildLinks` is the counterpart in the front end.
    """

    def __init__(self, front_end: Channel, term: int, streams: Streams, guard: Guard) -> None:
        self.streams = streams
        self._front_end = front_end
        self._guard = guard
        self._shell = streams.agents.shell
        self._links = streams.agents.links
        self._outlet = self._links.add_outlet(self)
        # By link number: the stream's handler, the peer's address, and a function that stops
        # watching for revocation of the peer's credentials.
        self._open: dict[int, tuple[StreamHandler, str, Callable[[], None]]] = {}
        # The streams that this process has closed. Input that is still in transit for them is
        # ignored.
        self._closing: set[int] = set()
        self._inputs: deque[Input] = deque()
        self._tasks: set[asyncio.Task[None]] = set()
        self._ended = False
        self.on_end: Callable[[], None] = lambda: None
        front_end.send(channel.BEGIN_TERM, term, self._links.max_items, self._links.max_bytes)

    def open(self, stream: int, peer: str, caller: Caller, is_agent: bool) -> None:
        """Accept an authenticated scheduler or agent stream, and assign it a link number."""
        link = self._links.open_remote(self._outlet)
        handler = self.streams.agents if is_agent else self.streams.schedulers
        self._open[link] = handler, peer, self._guard.track(caller, partial(self._revoked, link))
        self._shell.core.link_opened(link, caller)
        self._front_end.send(channel.BEGIN_LINK, stream, link, is_agent)

    def front_end_lost(self) -> None:
        """Disconnect all of the front end's streams, after handling the input already received."""
        self.receive(Input(time.monotonic(), [], [], 0, [], list(self._open), crashed=True))

    # --- Input -----------------------------------------------------------------------------------

    def receive(self, batch: Input) -> None:
        """Handle a batch of input, over several event loop iterations if necessary."""
        self._links.overflows += batch.overflows
        self._inputs.append(batch)
        if len(self._inputs) == 1:
            self._begin_input()
            self._shell.fair_queue.run(self._run)

    def _begin_input(self) -> None:
        self._shell.fair_queue.waiting_since[self] = self._inputs[0].since_s
        # Request the next batch now, so that it arrives while the current batch is handled.
        self._front_end.send_now(channel.NEXT_INPUT)

    def _run(self) -> None:
        shell = self._shell
        while self._inputs:
            if not shell.lease.is_valid():
                self._when_leading(partial(shell.fair_queue.queue, self._run))
                return
            batch = self._inputs[0]
            if batch.position < len(batch.messages):
                self._run_slice(batch)
            elif batch.half_closed:
                self._finish(batch.half_closed.pop(), frames.OK)
            elif batch.closed:
                self._disconnect(batch.closed.pop(), batch.crashed)
            else:
                self._inputs.popleft()
                if not self._inputs:
                    del shell.fair_queue.waiting_since[self]
                    break
                self._begin_input()
            if shell.fair_queue.budget_spent():
                shell.fair_queue.queue(self._run)
                break
        shell.rearm_soon()

    def _run_slice(self, batch: Input) -> None:
        links, messages, at = batch.links, batch.messages, batch.position
        if at < batch.from_agents:
            handler, end = self.streams.agents, batch.from_agents
        else:
            handler, end = self.streams.schedulers, len(messages)
        parse, on_call, closing = handler.parse, handler.on_call, self._closing
        now, count, size = self._shell.now(), 0, 0
        while at < end and count < SLICE_CALLS and size < SLICE_BYTES:
            link, message = links[at], messages[at]
            at += 1
            if closing and link in closing:
                continue
            size += len(message)
            try:
                # Slicing a repeated field is faster than iterating.
                calls = parse(message).calls[:]
            except Exception:
                log.warning("stream broken", link=link, peer=self._open[link][1], kind=handler.name)
                self._finish(link, frames.OK)
                continue
            count += len(calls) or 1
            try:
                for call in calls:
                    on_call(link, call, now)
            except Exception:
                self._shell.report_failure(f"{handler.name} call")
                self.close(link, "a call failed; see the master's log")
        batch.position = at

    def _when_leading(self, step: Callable[[], None]) -> None:
        task = asyncio.create_task(self._wait_for_lease(step))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _wait_for_lease(self, step: Callable[[], None]) -> None:
        if await self._shell.lease.wait():
            step()

    def _revoked(self, link: int, error: MesosPyError) -> None:
        self._finish(link, trailer_of(error))

    def _finish(self, link: int, trailer: bytes) -> None:
        if link in self._open:
            self._closing.add(link)
            self._front_end.send(channel.FINISH_LINK, link, trailer)

    def _disconnect(self, link: int, crashed: bool) -> None:
        if link not in self._open:
            return
        handler, _, untrack = self._open.pop(link)
        untrack()
        self._closing.discard(link)
        self._links.forget_remote()
        if crashed:
            self._shell.core.link_interrupted(link)
        handler.report_end(link, self._shell.rearm_soon)

    # --- Output, for `Links` ---------------------------------------------------------------------

    def flush(self) -> None:
        outlet = self._outlet
        if not outlet.links:
            return
        if not (self._ended or self._shell.lease.is_valid()):
            self._when_leading(self.flush)
            return
        if not self._ended:
            tail, interval_s = self.streams.agents.tail, self._shell.fair_queue.burst_s
            self._front_end.send_now(channel.OUTPUT, outlet.links, outlet.events, tail, interval_s)
        outlet.links.clear()
        outlet.events.clear()

    def close(self, link: int, reason: str) -> None:
        if link in self._open and link not in self._closing:
            log_closed(link, self._open[link][1], reason)
            self._closing.add(link)
            self._links.put_remote(link, None)

    def end(self, error: MesosPyError, drain: bool) -> None:
        if self._ended:
            return
        self._ended = not drain
        self.flush()
        self._front_end.send_now(channel.END_TERM, trailer_of(error), drain)
        if not drain:
            self._inputs.clear()
            self._shell.fair_queue.waiting_since.pop(self, None)
            for link in list(self._open):
                self._disconnect(link, False)
            self.on_end()
