"""The state of one scheduler or agent stream. Transports with their own encoding subclass it."""

from __future__ import annotations

from dataclasses import dataclass

from google.protobuf.message import Message

from master.api.runtime.batch_encoding import entry
from mesos_py.transport.outbox import Outbox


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
