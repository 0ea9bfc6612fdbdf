"""The block store: memory accounting and eviction policy.

The store owns the block files, but its caller copies data. Not thread-safe.
"""

from __future__ import annotations

import os
from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass

from frameworks.rdd.protocol.messages import BlockId


@dataclass(slots=True)
class Block:
    """A stored block.

    Attributes:
        fd: The block's file; a memfd unless `path` is set.
        spill: Whether eviction moves the block to disk instead of dropping it.
        pinned: Whether the block is exempt from eviction.
    """

    id: BlockId
    size_bytes: int
    fd: int
    path: str = ""
    spill: bool = False
    pinned: bool = False
    moving: bool = False

    @property
    def in_memory(self) -> bool:
        return not self.path


class Store:
    """An LRU block cache.

    A partition never evicts another of the same RDD. Otherwise every scan of an RDD larger than
    memory would miss on every partition.
    """

    def __init__(self, budget_bytes: int) -> None:
        self.budget_bytes = budget_bytes
        self._blocks: OrderedDict[BlockId, Block] = OrderedDict()
        # (worker, block being written) -> reserved bytes.
        self._reserved: dict[tuple[int, BlockId], int] = {}
        self.memory_bytes = 0
        self.disk_bytes = 0
        self.peak_bytes = 0

    def __contains__(self, block: BlockId) -> bool:
        return block in self._blocks

    def holds(self, block: Block) -> bool:
        """Return whether this exact object is stored, as opposed to a newer block with its id."""
        return self._blocks.get(block.id) is block

    def __iter__(self) -> Iterator[Block]:
        return iter(list(self._blocks.values()))

    @property
    def used_bytes(self) -> int:
        """Memory in use, including reservations."""
        return self.memory_bytes + sum(self._reserved.values())

    def get(self, block: BlockId) -> Block | None:
        """Return a block and mark it as recently used, or return None."""
        found = self._blocks.get(block)
        if found is not None:
            self._blocks.move_to_end(block)
        return found

    def victims(self, block: BlockId, more_bytes: int) -> list[Block] | None:
        """Choose blocks to evict so that `block` can grow by `more_bytes`; None if impossible."""
        missing = self.used_bytes + more_bytes - self.budget_bytes
        chosen: list[Block] = []
        for each in self._blocks.values():
            if missing <= 0:
                break
            same = each.id[:2] == block[:2] and block[0] == "rdd"
            if each.in_memory and not (each.pinned or each.moving or same):
                chosen.append(each)
                missing -= each.size_bytes
        return chosen if missing <= 0 else None

    def reserved(self, worker: int, block: BlockId) -> int:
        return self._reserved.get((worker, block), 0)

    def reserve(self, worker: int, block: BlockId, size_bytes: int) -> None:
        """Set the total reservation for a block that a worker is writing; 0 releases it."""
        self._reserved.pop((worker, block), None)
        if size_bytes:
            self._reserved[worker, block] = size_bytes
        self._peak()

    def release(self, worker: int) -> None:
        """Release all reservations of a worker."""
        for key in [key for key in self._reserved if key[0] == worker]:
            del self._reserved[key]

    def put(self, block: Block) -> bool:
        """Store a block. If its id exists, return False and leave its file to the caller."""
        if block.id in self._blocks:
            return False
        self._blocks[block.id] = block
        self._count(block, 1)
        self._peak()
        return True

    def to_disk(self, block: Block, fd: int, path: str) -> None:
        """Switch a block to its on-disk copy and close its memfd."""
        self._count(block, -1)
        os.close(block.fd)
        block.fd, block.path = fd, path
        self._count(block, 1)

    def remove(self, block: BlockId) -> Block | None:
        """Remove a block and delete its file; return the block, or None if unknown."""
        found = self._blocks.pop(block, None)
        if found is not None:
            self._count(found, -1)
            discard(found)
        return found

    def close(self) -> None:
        for block in self:
            self.remove(block.id)

    def _count(self, block: Block, sign: int) -> None:
        if block.in_memory:
            self.memory_bytes += sign * block.size_bytes
        else:
            self.disk_bytes += sign * block.size_bytes

    def _peak(self) -> None:
        self.peak_bytes = max(self.peak_bytes, self.used_bytes)


def discard(block: Block) -> None:
    """Close a block's file, and remove it."""
    os.close(block.fd)
    if block.path:
        try:
            os.unlink(block.path)  # noqa: PTH108
        except FileNotFoundError:
            pass
