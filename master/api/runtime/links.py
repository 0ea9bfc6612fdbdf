"""Links: numbered peer streams with bounded queues for the core's outgoing events."""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TypeAlias, TypeVar

from google.protobuf.message import Message

from master.api.runtime.batch_encoding import entry
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import agent_pb2, scheduler_pb2

log = logs.get("master.links")


@dataclass(slots=True)
class Link:
    """An open stream with its link number, peer address and outgoing queue."""

    number: int
    peer: str
    queue: Outbox[bytes]

    def put(self, event: Message) -> None:
        """Encode an event for this stream and queue it."""
        framed = entry(event)
        self.queue.put(framed, len(framed))


L = TypeVar("L", bound=Link)
MakeLink: TypeAlias = Callable[[int, str, Outbox[bytes]], L]


class Links:
    """The set of open links, implementing the core's Outbox. Use only from the loop thread."""

    def __init__(self, max_items: int, max_bytes: int) -> None:
        self._max_items = max_items
        self._max_bytes = max_bytes
        self._links: dict[int, Link] = {}
        self._numbers = itertools.count(1)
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
        return len(self._links)

    def open(self, peer: str, cut: Callable[[], object]) -> Link:
        """Create a link for a new stream; `cut` is called if its queue overflows."""
        return self.open_as(Link, peer, cut)

    def open_as(self, make: MakeLink[L], peer: str, cut: Callable[[], object]) -> L:
        """Like `open`, but create the link with `make` to use a different encoding."""
        number = next(self._numbers)

        def overflowed(reason: str) -> None:
            self.overflows += 1
            log.warning("disconnecting slow peer", link=number, peer=peer, reason=reason)
            # Deferred, because the core may be in the middle of a step.
            asyncio.get_running_loop().call_soon(cut)

        queue: Outbox[bytes] = Outbox(self._max_items, self._max_bytes, overflowed)
        link = self._links[number] = make(number, peer, queue)
        self._empty.clear()
        return link

    def get(self, number: int) -> Link | None:
        """Return the open link with this number, if any."""
        return self._links.get(number)

    def forget(self, link: Link) -> None:
        self._links.pop(link.number, None)
        if not self._links:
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
        for link in self._links.values():
            link.queue.close(error.message, drain=drain)

    # --- Outbox of the core ----------------------------------------------------------------------

    def to_framework(self, link: int, event: scheduler_pb2.Event) -> None:
        self._put(link, event)

    def to_agent(self, link: int, event: agent_pb2.Event) -> None:
        self._put(link, event)

    def _put(self, link: int, event: Message) -> None:
        to = self._links.get(link)
        if to is not None:
            to.put(event)

    def close(self, link: int, reason: str) -> None:
        to = self._links.get(link)
        if to is not None:
            log.info("link closed", link=link, peer=to.peer, reason=reason)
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
