"""Chunked fetching of broadcasts from peer executors, with the driver as fallback."""

from __future__ import annotations

import asyncio
import os
import pickle
import random
from collections.abc import Iterator
from typing import Final

from frameworks.rdd.driver.backend import CHUNK_BYTES, BroadcastHeader
from frameworks.rdd.executor import packets
from frameworks.rdd.executor.driver_link import BlockClient, DriverLink
from frameworks.rdd.protocol.block_files import FileRange
from frameworks.rdd.protocol.messages import BlockId
from mesos_py.errors import Unavailable
from mesos_py.telemetry import logs

# Chunks fetched between location queries to the driver.
_CHUNKS_PER_QUERY: Final = 4
_log = logs.get("rdd.executor")


class Broadcasts:
    """An executor's broadcasts, one memfd each. Chunks are served to peers once complete."""

    def __init__(self, driver: str, driver_link: DriverLink, peers: BlockClient) -> None:
        self._driver = driver
        self._driver_link = driver_link
        self._peers = peers
        self._tasks: dict[int, asyncio.Task[int]] = {}
        self._files: dict[int, int] = {}
        self._heads: dict[int, bytes] = {}
        self._complete: dict[BlockId, int] = {}  # complete chunk -> length
        self.memory_bytes = 0

    async def get(self, number: int) -> int:
        """Fetch a broadcast if needed and return a borrowed descriptor. Raises Unavailable."""
        task = self._tasks.get(number)
        if task is None or (task.done() and (task.cancelled() or task.exception())):
            self._drop_file(number)
            task = self._tasks[number] = asyncio.create_task(self._fetch(number))
        fd = await asyncio.shield(task)
        if self._files.get(number) != fd:
            # Destroyed while we waited; the descriptor may have been reused.
            raise Unavailable("it was destroyed")
        return fd

    def find(self, block: BlockId) -> tuple[int, Iterator[bytes | memoryview]] | None:
        """Return the size and content of a complete chunk, or None."""
        _, number, chunk = block
        if chunk == 0:
            head = self._heads.get(number)
            return None if head is None else (len(head), iter((head,)))
        length = self._complete.get(block)
        if length is None:
            return None
        return length, FileRange(self._files[number], length, (chunk - 1) * CHUNK_BYTES)

    def forget(self, number: int) -> None:
        if (task := self._tasks.pop(number, None)) is not None:
            task.cancel()
        self._drop_file(number)

    async def close(self) -> None:
        tasks = list(self._tasks.values())
        for number in list(self._tasks):
            self.forget(number)
        if tasks:
            await asyncio.wait(tasks)

    def _drop_file(self, number: int) -> None:
        self._heads.pop(number, None)
        for block in [block for block in self._complete if block[1] == number]:
            self.memory_bytes -= self._complete.pop(block)
        if (fd := self._files.pop(number, None)) is not None:
            os.close(fd)

    async def _fetch(self, number: int) -> int:
        block: BlockId = ("broadcast", number, 0)
        head_bytes = bytearray()

        def on_data(piece: bytes, position: int) -> None:
            del head_bytes[position:]
            head_bytes.extend(piece)

        await self._peers.fetch_from_any((self._driver,), block, on_data)
        head: BroadcastHeader = pickle.loads(head_bytes)
        fd = self._files[number] = packets.memory_file("broadcast")
        self._heads[number] = bytes(head_bytes)
        os.ftruncate(fd, head.size_bytes)
        missing = [("broadcast", number, chunk) for chunk in range(1, head.chunks + 1)]
        # Random order gives concurrent fetchers different chunks to share.
        random.shuffle(missing)
        received: list[BlockId] = [block]
        while missing:
            addresses = await self._driver_link.locate(missing, received)
            received.clear()
            # Fetch the chunks that peers have first, to offload the driver.
            missing.sort(key=lambda each: not addresses.get(each))
            for each in missing[:_CHUNKS_PER_QUERY]:
                await self._chunk(each, addresses.get(each, ()), fd)
                received.append(each)
            del missing[:_CHUNKS_PER_QUERY]
        if received:
            await self._driver_link.locate((), received)
        return fd

    async def _chunk(self, block: BlockId, addresses: tuple[str, ...], fd: int) -> None:
        start = (block[2] - 1) * CHUNK_BYTES
        order = random.sample(addresses, len(addresses))
        if self._driver not in order:
            order.append(self._driver)

        def on_data(piece: bytes, position: int) -> None:
            packets.write_all(fd, piece, start + position)

        length = await self._peers.fetch_from_any(order, block, on_data)
        self._complete[block] = length
        self.memory_bytes += length
