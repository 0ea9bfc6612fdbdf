"""Serialize events so that concatenating them yields a valid batch.

Protobuf encodes a repeated field as a sequence of (tag, length, entry). Encoding each event that
way when it is queued costs a third as much as building batch messages. It also makes queue sizes
exact and queued events immutable.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import Message

# Length-delimited field 1: `events` in the Events message of both services.
_TAG: Final = 1 << 3 | 2


def _head(size: int) -> bytes:
    head = bytearray([_TAG])
    while size > 0x7F:
        head.append(size & 0x7F | 0x80)
        size >>= 7
    head.append(size)
    return bytes(head)


_HEADS: Final = tuple(map(_head, range(1024)))


def entry(event: Message) -> bytes:
    """Serialize an event as one element of the repeated `events` field."""
    data = event.SerializeToString()
    size = len(data)
    return (_HEADS[size] if size < len(_HEADS) else _head(size)) + data
