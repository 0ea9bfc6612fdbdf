"""A front end's side of the scheduler and agent streams (links) of one leader term.

Input goes to the scheduling process in batches called rounds, and each link has a byte quota per
round. For example, if a scheduler sends 1 MB of calls while an agent sends one update, the next
round has the update and the first 4 KB of calls. The other calls wait here, and flow control slows
the scheduler.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from typing import Final

from master.api.frontend import channel
from master.api.frontend.channel import Channel
from master.api.http2 import frames
from master.api.http2.stream import Stream
from master.api.runtime.batch_encoding import (
    ENTRY_HEADS,
    MAX_BATCH_BYTES,
    MAX_BATCH_ITEMS,
    MAX_JOINED_BYTES,
)
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox

log = logs.get("master.links")

# One batch of input holds up to SHARE_BYTES from each stream, and ROUND_BYTES in total. The message
# that reaches either limit is still included.
SHARE_BYTES: Final = 4096
ROUND_BYTES: Final = 1024 * 1024
# Added to each message's size, so that empty messages also count towards the limits above.
_OVERHEAD_BYTES: Final = 16


class Round:
    """The next input batch for the scheduling process. See `remote_links.Input` for its lists."""

    def __init__(self, number: int) -> None:
        self.number = number
        # When the batch's first input arrived, or 0 while the batch is empty.
        self.since_s = 0.0
        self.size_bytes = 0
        self.agents: list[int] = []
        self.agent_messages: list[bytes] = []
        self.schedulers: list[int] = []
        self.scheduler_messages: list[bytes] = []
        self.half_closed: list[int] = []
        self.closed: list[int] = []
        self.overflows = 0


class ChildLinks:
    """A front end's scheduler and agent streams during one leader term.

    `remote_links.RemoteLinks` is the counterpart in the scheduling process.
    """

    def __init__(self, master: Channel, term: int, max_items: int, max_bytes: int) -> None:
        self._master = master
        self._term = term
        self.max_items = max_items
        self.max_bytes = max_bytes
        self.links: dict[int, ChildLink] = {}
        self.round = Round(0)
        # The streams whose input did not fit into a batch, in round-robin order.
        self.waiting: deque[ChildLink] = deque()
        self.agent_tail = b""
        # Whether the scheduling process has asked for the next batch of input.
        self._wanted = True

    def open(self, number: int, stream: Stream, is_agent: bool) -> None:
        """Start reading an accepted scheduler or agent stream, even if the peer has closed it."""
        link = ChildLink(self, number, stream, is_agent)
        self.links[number] = link
        stream.resume(link)

    def begin_round(self) -> Round:
        """Return the current input batch, and schedule sending it if the master is ready."""
        current = self.round
        if not current.since_s:
            current.since_s = time.monotonic()
            if self._wanted:
                asyncio.get_running_loop().call_soon(self._send_round)
        return current

    def next_input(self) -> None:
        """Handle the master's request for the next input batch, which is sent once non-empty."""
        self._wanted = True
        self._send_round()

    def _send_round(self) -> None:
        sent = self.round
        if not (self._wanted and sent.since_s):
            return
        self._wanted, self.round = False, Round(sent.number + 1)
        self._master.send_now(
            channel.INPUT,
            self._term,
            sent.since_s,
            sent.agents + sent.schedulers,
            sent.agent_messages + sent.scheduler_messages,
            len(sent.agents),
            sent.half_closed,
            sent.closed,
            sent.overflows,
        )
        for _ in range(len(self.waiting)):
            if self.round.size_bytes >= ROUND_BYTES:
                break
            self.waiting.popleft().take_turn()

    def output(self, numbers: list[int], events: list[bytes | None], agent_tail: bytes) -> None:
        """Send `events[i]` to stream `numbers[i]`, combining each stream's events in one message.

        An event of None closes the stream after its earlier events.
        """
        self.agent_tail = agent_tail
        by_link: dict[int, list[bytes]] = {}
        for index, number in enumerate(numbers):
            event = events[index]
            if event is None:
                if (link := self.links.get(number)) is not None:
                    link.send(by_link.pop(number, []))
                    link.drain(frames.OK)
            elif (framed := by_link.get(number)) is not None:
                framed.append(ENTRY_HEADS.of(event))
            else:
                by_link[number] = [ENTRY_HEADS.of(event)]
        for number, framed in by_link.items():
            if (link := self.links.get(number)) is not None:
                link.send(framed)

    def finish(self, number: int, trailer: bytes) -> None:
        """Close a scheduler or agent stream, discarding its queued events."""
        if (link := self.links.get(number)) is not None:
            link.finish(trailer)

    def end(self, trailer: bytes, drain: bool) -> None:
        """Close all scheduler and agent streams. With `drain`, send their queued events first."""
        for link in list(self.links.values()):
            # The end of a term must not count against the peer's reset budget.
            link.stream.answered = True
            if drain:
                link.drain(trailer)
            else:
                link.finish(trailer)


class ChildLink:
    """The receiver of a scheduler's or agent's stream."""

    __slots__ = (
        "_backlog",
        "_gone",
        "_is_agent",
        "_number",
        "_owner",
        "_queue",
        "_round",
        "_trailer",
        "_used_bytes",
        "stream",
    )

    def __init__(self, owner: ChildLinks, number: int, stream: Stream, is_agent: bool) -> None:
        self._owner = owner
        self._number = number
        self.stream = stream
        self._is_agent = is_agent
        # The number of the last `Round` with input from this stream, and the bytes that the stream
        # added to that round.
        self._round = -1
        self._used_bytes = 0
        # `_backlog` has input that waits for a later batch. `_queue` has output that the peer is
        # not ready to receive.
        self._backlog: deque[bytes] | None = None
        self._queue: Outbox[bytes] | None = None
        # The gRPC trailer that will end the stream. Once it is set, new events are dropped.
        self._trailer: bytes | None = None
        self._gone = False

    # --- Input -----------------------------------------------------------------------------------

    def received(self, message: bytes) -> bool:
        if self._backlog is None:
            if self._add_to_round(message):
                return True
            self._backlog = deque()
            self._owner.waiting.append(self)
        self._backlog.append(message)
        self.stream.connection.add_pending(len(message) + _OVERHEAD_BYTES)
        return False

    def _add_to_round(self, message: bytes) -> bool:
        current, size = self._owner.round, len(message) + _OVERHEAD_BYTES
        used = self._used_bytes if self._round == current.number else 0
        if used >= SHARE_BYTES or current.size_bytes >= ROUND_BYTES:
            return False
        if not current.size_bytes:
            self._owner.begin_round()
        self._round, self._used_bytes = current.number, used + size
        current.size_bytes += size
        if self._is_agent:
            current.agents.append(self._number)
            current.agent_messages.append(message)
        else:
            current.schedulers.append(self._number)
            current.scheduler_messages.append(message)
        return True

    def take_turn(self) -> None:
        """Move queued input into the current batch, up to this stream's byte quota."""
        backlog = self._backlog
        if backlog is None:
            return
        while backlog and self._add_to_round(backlog[0]):
            self._release(backlog.popleft())
        if backlog:
            self._owner.waiting.append(self)
            return
        self._backlog = None
        if self._gone:
            self.gone()
        elif self.stream.remote_done:
            self.half_closed()

    def _release(self, message: bytes) -> None:
        self.stream.release(message)
        self.stream.connection.add_pending(-len(message) - _OVERHEAD_BYTES)

    def half_closed(self) -> None:
        if self._backlog is None:
            self._owner.begin_round().half_closed.append(self._number)

    def gone(self) -> None:
        self._gone, self._trailer, self._queue = True, frames.OK, None
        # Report the stream as closed only after its queued input is delivered, because that input
        # may contain a TEARDOWN call.
        if self._backlog is None and self._owner.links.pop(self._number, None) is not None:
            self._owner.begin_round().closed.append(self._number)

    # --- Output ----------------------------------------------------------------------------------

    def send(self, events: list[bytes]) -> None:
        """Send or queue framed events, and disconnect the peer if its queue overflows."""
        if self._trailer is not None or not events:
            return
        queue, stream = self._queue, self.stream
        if queue is None:
            joined = b"".join(events)
            if len(joined) <= MAX_JOINED_BYTES and stream.ready:
                stream.send(joined + self._owner.agent_tail if self._is_agent else joined)
                return
            queue = self._queue = Outbox(self._owner.max_items, self._owner.max_bytes)
        for event in events:
            queue.put(event, len(event))
        if queue.overflow is None:
            self.writable()
            return
        peer = stream.connection.peer
        log.warning("disconnecting slow peer", link=self._number, peer=peer, reason=queue.overflow)
        self._owner.begin_round().overflows += 1
        stream.reset()
        self.gone()

    def writable(self) -> None:
        queue, stream = self._queue, self.stream
        while queue is not None and len(queue):
            if not stream.ready:
                stream.wait()
                return
            tail = self._owner.agent_tail if self._is_agent else b""
            stream.send(b"".join(queue.take(MAX_BATCH_ITEMS, MAX_BATCH_BYTES)) + tail)
        self._queue = None
        if self._trailer is not None:
            self.finish(self._trailer)

    def drain(self, trailer: bytes) -> None:
        """Finish the stream once the queued events have been sent."""
        self._trailer = trailer
        self.writable()

    def finish(self, trailer: bytes) -> None:
        """Finish the stream now, discarding its queued input and output."""
        self.stream.finish(trailer)
        while self._backlog:
            self._release(self._backlog.popleft())
        self._backlog = None
        self.gone()
