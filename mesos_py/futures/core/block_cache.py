"""Decide which blocks of large calls a worker keeps, so that the client sends each block once.

A block is a part of a pickle. The worker unpickles the blocks again for every call, so one call's
changes to an argument never reach the next call. Only the client evicts blocks, and therefore
always knows what a worker has.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple


@dataclass(eq=False)
class Block:
    """A part of a pickle. `shared` is whether it has occurred more than once."""

    digest: bytes
    data: bytes
    shared: bool = False


class Plan(NamedTuple):
    """The slots that a worker must empty and fill before a call, and the slot of each digest."""

    evict: list[int]
    store: dict[int, bytes]
    slots: dict[bytes, int]


class _Entry(NamedTuple):
    slot: int
    size: int
    shared: bool


class BlockCache:
    """The client's record of one worker's LRU cache, which has a quarter of the worker's memory."""

    def __init__(self, memory_bytes: int) -> None:
        self._capacity = memory_bytes // 4
        self._entries: dict[bytes, _Entry] = {}
        self._slots = itertools.count()

    def plan(self, blocks: Sequence[Block]) -> Plan:
        """Update the cache for the worker's next call. Blocks without a slot are sent inline."""
        plan, room = Plan([], {}, {}), self._capacity
        if sum(len(each.data) for each in blocks) > room:
            # Leave all memory to the call.
            blocks, room = [], 0
        for block in blocks:
            old = self._entries.pop(block.digest, None)
            slot = plan.slots[block.digest] = old.slot if old else next(self._slots)
            self._entries[block.digest] = _Entry(slot, len(block.data), block.shared or bool(old))
            if not old:
                plan.store[slot] = block.data
        # Calls that share nothing must not fill the cache.
        unshared_room = room // 4
        for digest, entry in reversed(self._entries.copy().items()):
            fits = entry.size <= room and (entry.shared or entry.size <= unshared_room)
            if fits or digest in plan.slots:
                room -= entry.size
                unshared_room -= 0 if entry.shared else entry.size
            else:
                plan.evict.append(self._entries.pop(digest).slot)
        return plan
