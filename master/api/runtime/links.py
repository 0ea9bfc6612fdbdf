"""Links: numbered peer streams with bounded queues for the core's outgoing events."""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, Protocol, TypeVar

from master.api.runtime.batch_encoding import ENTRY_HEADS, MAX_JOINED_BYTES
from master.api.runtime.link import Link
from master.core.state.outbox import TORN_DOWN
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import agent_pb2, scheduler_pb2

log = logs.get("master.links")

# Each stream has a link number, whose high bits select the front-end process that serves it.
# Routing an event thus needs no per-stream lookup. The bits are 0 for streams in this process.
_OUTLET_SHIFT: Final = 40
_FIRST_REMOTE: Final = 1 << _OUTLET_SHIFT


class Remote(Protocol):
    """The interface to the scheduler and agent streams that one front-end process serves."""

    def flush(self) -> None:
        """Send the events in the front end's `Outlet`, as soon as the leader lease is valid."""
        ...

    def close(self, link: int, reason: str) -> None:
        """Close a stream after sending its queued events."""
        ...

    def end(self, error: MesosPyError, drain: bool) -> None:
        """Close all links, as `Links.end` does."""
        ...


class Outlet:
    """The buffer of unsent events for one front-end process.

    `events[i]` goes to the stream `links[i]`. An event of None closes that stream.
    """

    def __init__(self, remote: Remote, base: int) -> None:
        self.remote = remote
        self.base = base
        self.links: list[int] = []
        self.events: list[bytes | None] = []


class Sender(Protocol):
    """A transport that can bypass a link's empty queue."""

    def try_send(self, events: bytes) -> bool:
        """Send framed events as one batch, or return False if they must be queued."""
        ...


L = TypeVar("L", bound=Link)
type MakeLink[L: Link] = Callable[[int, str, Outbox[bytes]], L]


@dataclass(slots=True)
class _Overflow:
    """The overflow callback of a link's queue. A closure would take five times the memory."""

    links: Links
    number: int
    peer: str
    cut: Callable[[], object]

    def __call__(self, reason: str) -> None:
        self.links.overflows += 1
        log.warning("disconnecting slow peer", link=self.number, peer=self.peer, reason=reason)
        # Deferred, because the core may be in the middle of a step.
        asyncio.get_running_loop().call_soon(self.cut)


class Links:
    """The set of open links, implementing the core's Outbox. Use only from the loop thread."""

    def __init__(self, max_items: int, max_bytes: int) -> None:
        self.max_items = max_items
        self.max_bytes = max_bytes
        self._links: dict[int, Link] = {}
        # The links with their own encoding, whose events are never held.
        self._translated: dict[int, Link] = {}
        self._senders: dict[int, Sender] = {}
        self._outlets: list[Outlet] = []
        self._remote_count = 0
        self._numbers = itertools.count(1)
        # Framed events that wait for `release`, by link. None while events are not held.
        self._held: dict[int, list[bytes]] | None = None
        # Called when the first event since the last `release` is held.
        self.on_hold: Callable[[], None] = lambda: None
        self.overflows = 0
        self._empty = asyncio.Event()
        self._empty.set()
        # The error with which `end` closed all streams.
        self.ended: MesosPyError | None = None
        # Registry writes waiting for the registrar, and the callback that wakes it.
        self.writes: deque[tuple[int, Mapping[str, bytes | None]]] = deque()
        self.on_store: Callable[[], None] = lambda: None
        # Called when an agent reports an epoch newer than this master's.
        self.on_newer_epoch: Callable[[int], None] = lambda epoch: None

    def __len__(self) -> int:
        return len(self._links) + self._remote_count

    def open(self, peer: str, cut: Callable[[], object]) -> Link:
        """Create a link for a new stream; `cut` is called if its queue overflows."""
        return self.open_as(Link, peer, cut)

    def open_as(self, make: MakeLink[L], peer: str, cut: Callable[[], object]) -> L:
        """Like `open`, but create the link with `make` to use a different encoding."""
        number = next(self._numbers)

        overflowed = _Overflow(self, number, peer, cut)
        queue: Outbox[bytes] = Outbox(self.max_items, self.max_bytes, overflowed)
        link = self._links[number] = make(number, peer, queue)
        if type(link) is not Link:
            self._translated[number] = link
        self._empty.clear()
        return link

    def get(self, number: int) -> Link | None:
        """Return the open link with this number, if it is in this process."""
        return self._links.get(number)

    def forget(self, link: Link) -> None:
        self._links.pop(link.number, None)
        self._translated.pop(link.number, None)
        self._senders.pop(link.number, None)
        if not len(self):
            self._empty.set()

    async def wait_closed(self) -> None:
        """Wait until all links have closed."""
        await self._empty.wait()

    def end(self, error: MesosPyError, *, drain: bool) -> None:
        """Close all streams with `error`, sending queued events first if `drain` is set.

        If called more than once, the first error is kept.
        """
        if self.ended is None:
            self.ended = error
        held, self._held = self._held or {}, None
        for number, events in held.items():
            self._queue(number, events)
        for link in self._links.values():
            link.queue.close(error.message, drain=drain)
        for outlet in self._outlets:
            outlet.remote.end(self.ended, drain)

    # --- Links in front ends ---------------------------------------------------------------------

    def add_outlet(self, remote: Remote) -> Outlet:
        """Create the buffer of outgoing events for one front-end process."""
        outlet = Outlet(remote, (len(self._outlets) + 1) << _OUTLET_SHIFT)
        self._outlets.append(outlet)
        return outlet

    def open_remote(self, outlet: Outlet) -> int:
        """Allocate a link number for a new front-end stream whose events go to `outlet`."""
        self._remote_count += 1
        self._empty.clear()
        return outlet.base + next(self._numbers)

    def forget_remote(self) -> None:
        """Record that a stream opened with `open_remote` has closed."""
        self._remote_count -= 1
        if not len(self):
            self._empty.set()

    def put_remote(self, link: int, event: bytes | None) -> None:
        """Queue an event for a stream in a front-end process. None closes the stream."""
        outlet = self._outlets[(link >> _OUTLET_SHIFT) - 1]
        if not outlet.links:
            if self._held is None:
                asyncio.get_running_loop().call_soon(outlet.remote.flush)
            else:
                self.on_hold()
        outlet.links.append(link)
        outlet.events.append(event)

    # --- Batching --------------------------------------------------------------------------------

    def set_sender(self, link: Link, sender: Sender) -> None:
        """Let `release` pass the link's events straight to its transport."""
        self._senders[link.number] = sender

    @property
    def has_held(self) -> bool:
        """Whether any event waits for `release`."""
        if self._held is None:
            return False
        return bool(self._held) or any(outlet.links for outlet in self._outlets)

    def release(self, *, hold: bool) -> None:
        """Send the held events, and hold later ones until the next call if `hold` is set.

        Call only while the leader lease is valid.
        """
        held, self._held = self._held, {} if hold else None
        for outlet in self._outlets:
            outlet.remote.flush()
        for number, events in held.items() if held else ():
            joined, sender = b"".join(events), self._senders.get(number)
            try:
                if len(joined) > MAX_JOINED_BYTES or sender is None or not sender.try_send(joined):
                    self._queue(number, events)
            except Exception:
                # This peer may have missed events. The others must still get theirs.
                log.exception("cannot write to a peer", link=number)
                self.close(number, "a write failed; see the master's log")

    def _queue(self, number: int, events: list[bytes]) -> None:
        if (link := self._links.get(number)) is not None:
            for event in events:
                link.queue.put(event, len(event))

    # --- Outbox of the core ----------------------------------------------------------------------

    def to_framework(self, link: int, event: scheduler_pb2.Event) -> None:
        if link in self._translated:
            self._translated[link].put(event)
        else:
            self._put(link, event.SerializeToString())

    def to_agent(self, link: int, event: agent_pb2.Event) -> None:
        self._put(link, event.SerializeToString())

    def encoded_to_framework(self, link: int, event: bytes) -> None:
        if link in self._translated:
            self._translated[link].put(scheduler_pb2.Event.FromString(event))
        else:
            self._put(link, event)

    def _put(self, link: int, event: bytes) -> None:
        if link >= _FIRST_REMOTE:
            self.put_remote(link, event)
            return
        framed, held = ENTRY_HEADS.of(event), self._held
        if held is None:
            if (to := self._links.get(link)) is not None:
                to.queue.put(framed, len(framed))
        elif link in held:
            held[link].append(framed)
        else:
            if not held:
                self.on_hold()
            held[link] = [framed]

    def encoded_to_agent(self, link: int, event: bytes) -> None:
        self._put(link, event)

    def close(self, link: int, reason: str) -> None:
        if link >= _FIRST_REMOTE:
            self._outlets[(link >> _OUTLET_SHIFT) - 1].remote.close(link, reason)
        elif (to := self._links.get(link)) is not None:
            log_closed(link, to.peer, reason)
            if self._held:
                self._queue(link, self._held.pop(link, []))
            to.queue.close(reason)

    def store(self, number: int, changes: Mapping[str, bytes | None]) -> None:
        self.writes.append((number, changes))
        self.on_store()

    def newer_epoch(self, epoch: int) -> None:
        log.error("agent reported a newer epoch", epoch=epoch)
        # Deferred, because the core is in the middle of a step.
        asyncio.get_running_loop().call_soon(self.on_newer_epoch, epoch)

    def dropped(self, reason: str, **ids: object) -> None:
        log.warning("dropped", reason=reason, **ids)


def log_closed(link: int, peer: str, reason: str) -> None:
    """Log that the master closed a stream. A framework's normal end is only a debug message."""
    write = log.debug if reason.endswith(TORN_DOWN) else log.info
    write("link closed", link=link, peer=peer, reason=reason)
