"""The block manager: caches, evicts and spills blocks, and serves them to workers and peers."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator

from frameworks.rdd.executor import packets, worker_messages
from frameworks.rdd.executor.blocks import store
from frameworks.rdd.executor.driver_link import BlockClient, DriverLink
from frameworks.rdd.executor.settings import Settings
from frameworks.rdd.protocol.block_files import FileRange
from frameworks.rdd.protocol.messages import BlockId, CacheUpdate, Forget
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

_log = logs.get("rdd.executor")


class BlockManager:
    def __init__(self, settings: Settings, driver_link: DriverLink, peers: BlockClient) -> None:
        self._directory = settings.work_dir / "blocks"
        self._driver_link = driver_link
        self._peers = peers
        self.store = store.Store(settings.storage_bytes)
        # Serialize evictions so that two requests do not choose the same victim.
        self._eviction_lock = asyncio.Lock()

    def find(self, block: BlockId) -> tuple[int, Iterator[bytes | memoryview]] | None:
        """Return the size and content of a local block, or None."""
        found = self.store.get(block)
        if found is None:
            return None
        return found.size_bytes, FileRange(found.fd, found.size_bytes)

    async def get(self, block: BlockId) -> int:
        """Return a descriptor for a local or remote block, or -1. The caller must close it."""
        if (fd := self._dup_local(block)) >= 0:
            return fd
        addresses = (await self._driver_link.locate((block,))).get(block, ())
        if not addresses:
            return -1
        fd = packets.memory_file("fetched")
        try:
            size = await self._peers.fetch_from_any(
                addresses, block, lambda piece, position: packets.write_all(fd, piece, position)
            )
            # A failed fetch may have written more bytes.
            os.ftruncate(fd, size)
        except MesosPyError as error:
            # The task will recompute the block.
            _log.info("cannot fetch block", block=str(block), reason=error.message)
            os.close(fd)
            return -1
        except BaseException:
            os.close(fd)
            raise
        return fd

    def _dup_local(self, block: BlockId) -> int:
        found = self.store.get(block)
        return -1 if found is None else os.dup(found.fd)

    async def reserve(self, worker: int, record: worker_messages.Reserve) -> bool:
        """Reserve memory for a worker's block, evicting others; return whether it fits."""
        async with self._eviction_lock:
            have = self.store.reserved(worker, record.block)
            victims = self.store.victims(record.block, record.size_bytes - have)
            if victims is None:
                return False
            for victim in victims:
                await self._evict(victim)
            self.store.reserve(worker, record.block, record.size_bytes)
            return True

    def put(self, worker: int, record: worker_messages.PutBlock, fds: list[int]) -> None:
        """Store a block that a worker has written, taking its descriptor from `fds`."""
        self.store.reserve(worker, record.block, 0)
        fd = fds.pop() if fds else os.open(record.path, os.O_RDONLY | os.O_CLOEXEC)
        block = store.Block(record.block, record.size_bytes, fd, record.path, record.spill)
        if self.store.put(block):
            self._driver_link.send(
                CacheUpdate({record.block: (record.size_bytes, block.in_memory)})
            )
        else:
            # Another task stored the same block first.
            store.discard(block)

    def remove_unfinished(self, task_id: int) -> None:
        """Delete the partial block files of a task whose worker died."""
        for path in self._directory.glob(f"*-{task_id}"):
            if not any(block.path == str(path) for block in self.store):
                path.unlink(missing_ok=True)

    def put_result(self, task_id: int, fds: list[int]) -> None:
        """Pin a large task result until the driver sends Forget."""
        fd = fds.pop()
        block = store.Block(("result", task_id, 0), os.fstat(fd).st_size, fd, pinned=True)
        if not self.store.put(block):
            store.discard(block)

    def forget(self, message: Forget) -> None:
        for block in self.store:
            kind, number, _ = block.id
            if (kind == "rdd" and number in message.rdds) or (
                kind == "result" and number in message.results
            ):
                self.store.remove(block.id)

    def close(self) -> None:
        self.store.close()

    async def _evict(self, block: store.Block) -> None:
        if not block.spill:
            self.store.remove(block.id)
            self._driver_link.send(CacheUpdate({block.id: None}))
            return
        block.moving = True
        _, number, split = block.id
        path = self._directory / f"rdd_{number}_{split}"
        source = os.dup(block.fd)
        try:
            fd = await asyncio.to_thread(_to_disk, source, block.size_bytes, str(path))
        except OSError as error:
            _log.warning("cannot spill block to disk", block=str(block.id), reason=str(error))
            if self.store.holds(block):
                self.store.remove(block.id)
                self._driver_link.send(CacheUpdate({block.id: None}))
            return
        finally:
            os.close(source)
            block.moving = False
        if not self.store.holds(block):
            # The block was removed, and possibly recreated, during the copy.
            os.close(fd)
            path.unlink(missing_ok=True)
            return
        self.store.to_disk(block, fd, str(path))
        self._driver_link.send(CacheUpdate({block.id: (block.size_bytes, False)}))


def _to_disk(source: int, size: int, path: str) -> int:
    os.makedirs(os.path.dirname(path), exist_ok=True)  # noqa: PTH103, PTH120
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    try:
        packets.copy(source, fd, size)
    except BaseException:
        os.close(fd)
        os.unlink(path)  # noqa: PTH108
        raise
    return fd
