"""Serialize events so that concatenating them yields a valid batch.

Protobuf encodes a repeated field as a sequence of (tag, length, entry). Encoding each event that
way when it is queued costs a third as much as building batch messages. It also makes queue sizes
exact and queued events immutable.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import Message

from master.core.state.encoded_events import Field

# What precedes an event of each size: `events` is field 1 of both services' Events messages.
ENTRY_HEADS: Final = Field(1)
MAX_BATCH_ITEMS: Final = 5_000
MAX_BATCH_BYTES: Final = 4 * 1024 * 1024
# If a stream's send queue is empty, events up to this total size may be sent without queueing.
MAX_JOINED_BYTES: Final = 64 * 1024


def entry(event: Message) -> bytes:
    """Serialize an event as one element of the repeated `events` field."""
    return ENTRY_HEADS.of(event.SerializeToString())
