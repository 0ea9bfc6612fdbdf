"""The stored images: keeps the catalog and the directory in step, and collects garbage."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection
from dataclasses import replace
from pathlib import Path

from agent.containers.images.store.concurrency import in_thread, uninterrupted
from agent.containers.images.store.core.catalog import Catalog, Proof, Record
from agent.containers.images.store.core.gc_config import GcConfig
from agent.containers.images.store.core.references import Reference, parse_reference
from agent.containers.images.store.directory import StoreDirectory
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.images")


class Cache:
    """Adds and removes images. `pinned` returns the digests that must stay."""

    def __init__(
        self,
        directory: StoreDirectory,
        config: GcConfig,
        default_registry: str,
        pinned: Callable[[], Collection[str]],
        metrics: Metrics,
    ) -> None:
        self.directory = directory
        self.catalog = Catalog()
        self._config = config
        self._excluded = {parse_reference(name, default_registry) for name in config.excluded}
        self._pinned = pinned
        self._unsaved_uses: dict[str, float] = {}
        # Orders renames and record writes. Never held during a download or a deletion.
        self._writing = asyncio.Lock()
        self._collecting = asyncio.Lock()
        self._wake = asyncio.Event()
        self._removals = metrics.counter(
            "image_removals_total", "Images removed by garbage collection or PRUNE_IMAGES"
        )
        records = self.catalog.records
        metrics.watch("images", "Images in the image store", lambda: len(records))
        metrics.watch(
            "image_store_bytes",
            "Disk space of the stored images; a shared layer counts for each image",
            lambda: sum(each.size_bytes for each in list(records.values())),
        )

    def touch(self, digest: str) -> None:
        if digest in self.catalog.records:
            self.catalog.used_at[digest] = self._unsaved_uses[digest] = time.time()

    async def add(self, record: Record, proof: Proof, staging: Path | None = None) -> Record:
        """Store a proof for a pinned image, and the image itself if it is new."""
        async with self._writing:
            return await uninterrupted(self._add(record, proof, staging))

    async def _add(self, record: Record, proof: Proof, staging: Path | None) -> Record:
        previous = self.catalog.find(proof)
        if previous is not None:
            if previous.digest == record.digest:
                return previous
            previous = previous.untagged(proof)
            await in_thread(self.directory.save, previous)
            self.catalog.put(previous, self.catalog.used_at[previous.digest])
        if stored := self.catalog.records.get(record.digest):
            record = replace(record, proofs=stored.proofs)
        record = record.with_proof(proof)
        await in_thread(self.directory.save, record, staging)
        self.catalog.put(record, time.time())
        return record

    async def watch(self) -> None:
        """Collect garbage at the configured interval, until cancelled."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._config.interval_s):
                    await self._wake.wait()
            self._wake.clear()
            try:
                await self.collect()
            except OSError as error:
                log.error("image garbage collection failed", error=error)
            await self.save_use_times()

    def collect_soon(self) -> None:
        self._wake.set()

    async def collect(self, incoming_bytes: int = 0) -> None:
        """Remove images until the disk has its headroom, or none can be removed."""
        headroom = self._config.headroom
        async with self._collecting:
            while (await in_thread(self.directory.space)).lacks_headroom(headroom, incoming_bytes):
                if not await uninterrupted(self._remove_one(self._excluded)):
                    break

    async def prune(self, excluded: Collection[Reference]) -> None:
        """Remove all images that are neither pinned nor excluded."""
        async with self._collecting:
            while await uninterrupted(self._remove_one({*excluded, *self._excluded})):
                pass

    async def save_use_times(self) -> None:
        uses, self._unsaved_uses = self._unsaved_uses, {}
        if uses:
            await in_thread(self.directory.save_use_times, uses)

    async def _remove_one(self, excluded: Collection[Reference]) -> bool:
        async with self._writing:
            victim = self.catalog.next_victim(self._pinned(), excluded)
            if victim is None:
                return False
            # Before the first await, so that no launch can pin it.
            self.catalog.remove(victim.digest)
            try:
                retired = await in_thread(self.directory.retire, victim.digest)
            except OSError:
                # As the newest, it does not hold up the removal of the others.
                self.catalog.put(victim, time.time())
                raise
        await in_thread(self.directory.delete, retired)
        self._removals.inc()
        log.info("removed image", digest=victim.digest, size_bytes=victim.size_bytes)
        return True
