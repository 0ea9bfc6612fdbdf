"""Pickled calls in the client, which holds equal blocks of different calls only once."""

from __future__ import annotations

import hashlib
import weakref
from collections.abc import Iterable, Iterator
from typing import Final

from mesos_py.futures import pickling
from mesos_py.futures.core.block_cache import Block, BlockCache
from mesos_py.futures.wire import Frame, Kind

Payload = list[bytes | Block]

_MIN_BLOCK_BYTES: Final = 64 * 1024

_blocks: weakref.WeakValueDictionary[bytes, Block] = weakref.WeakValueDictionary()


def dump(value: object, parts: Iterable[object] = ()) -> Payload:
    """Pickle a call's function or arguments. `parts` are objects in `value` that may recur."""
    payload: Payload = []

    def add(data: bytes) -> None:
        if len(data) < _MIN_BLOCK_BYTES:
            payload.append(data)
            return
        # Compare by content, because the program may have changed an object since the last call.
        new = Block(hashlib.sha256(data).digest(), data)
        block = _blocks.setdefault(new.digest, new)
        block.shared = block is not new
        payload.append(block)

    pickling.dump_for_call(value, parts, add)
    return payload


def size_of(payload: Payload) -> int:
    return sum(map(len, chunks_of(payload)))


def chunks_of(payload: Payload) -> list[bytes]:
    return [each.data if isinstance(each, Block) else each for each in payload]


def frames_of(call_id: int, limit_s: float, payload: Payload, cache: BlockCache) -> Iterator[Frame]:
    """Yield the messages that update a worker's cache, and then the call."""
    slots: dict[bytes, int] = {}
    if blocks := [each for each in payload if isinstance(each, Block)]:
        evict, store, slots = cache.plan(blocks)
        yield from (Frame(Kind.EVICT, slot) for slot in evict)
        yield from (Frame(Kind.STORE, slot, data=data) for slot, data in store.items())
    for number, each in enumerate(payload, 1):
        kind, data = Kind.CALL, each.data if isinstance(each, Block) else each
        if isinstance(each, Block) and each.digest in slots:
            kind, data = Kind.CACHED, slots[each.digest].to_bytes(8)
        yield Frame(kind, call_id, limit_s, number < len(payload), data)
