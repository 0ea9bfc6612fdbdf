"""The steps of a pull, and its limits on concurrency and disk space."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import time
from collections.abc import AsyncIterator, Coroutine
from pathlib import Path
from typing import Any, Final

from agent.containers.images.store.cache import Cache
from agent.containers.images.store.concurrency import Slots, in_thread, uninterrupted
from agent.containers.images.store.core import manifests
from agent.containers.images.store.core.catalog import Proof, Record
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.manifests import ImageConfig, Manifest
from agent.containers.images.store.core.references import Reference
from agent.containers.images.store.directory import ROOTFS, config_blob, disk_usage
from agent.containers.images.store.tools import Tools
from mesos_py.base.human_units import format_size
from mesos_py.errors import InvalidValue, TooLarge, Unavailable

MANIFEST_TIMEOUT_S: Final = 60.0
_POLL_S: Final = 0.1
# An estimate of a layer's download plus its unpacked files, relative to the download.
_EXPANSION: Final = 3


class Puller:
    """Fetches manifests and images. Methods raise MesosPyError or OSError."""

    def __init__(self, tools: Tools, cache: Cache, max_pulls: int, max_bytes: int) -> None:
        self._tools = tools
        self._cache = cache
        self._directory = cache.directory
        self._max_bytes = max_bytes
        self._machine = os.uname().machine
        # One registry gets only part of the slots, in case it hangs.
        self._downloads = Slots(max(1, max_pulls // 2), max_pulls)
        # Separate, because the launch of a cached image may need a manifest.
        self._lookups = Slots(4, 32)

    async def resolve(self, reference: Reference, login: Login | None) -> Manifest:
        """Fetch the manifest for this machine, which also shows that the login has access."""
        async with self._lookups.hold(reference.registry):
            data = await self._manifest(reference, login)
            if digest := manifests.select_platform(data, self._machine):
                data = await self._manifest(reference.at(digest), login)
        return manifests.parse_manifest(data)

    async def _manifest(self, reference: Reference, login: Login | None) -> bytes:
        try:
            async with asyncio.timeout(MANIFEST_TIMEOUT_S):
                data = await self._tools.manifest(reference, login)
        except TimeoutError:
            raise Unavailable(f"no manifest arrived within {MANIFEST_TIMEOUT_S:g} s") from None
        if reference.digest not in ("", manifests.digest_of(data)):
            raise InvalidValue("manifest", reference.digest, "does not match its digest")
        return data

    @contextlib.asynccontextmanager
    async def staged(
        self, manifest: Manifest, proof: Proof, login: Login | None
    ) -> AsyncIterator[tuple[Record, Path]]:
        """Yield an unpacked, durable image. Delete it afterwards, unless it has been moved."""
        self._check_size(sum(manifest.layers.values()))
        source = proof.reference.at(manifest.digest)
        staging = self._directory.scratch_path()
        async with self._downloads.hold(source.registry):
            try:
                readable = self._cache.catalog.readable_with(proof)
                # This comes first because `stage` needs some space too.
                await self._cache.collect(_EXPANSION * sum(manifest.layers.values()))
                await self._check_space()
                await in_thread(self._directory.stage, staging, manifest.layers, readable)
                await self._supervise(self._tools.download(source, login, staging), staging)
                config = await in_thread(self._read_config, staging)
                # Even if the tree exists: only this shows that every layer has arrived.
                await self._supervise(self._tools.unpack(staging), staging)
                self._check_size(size := await in_thread(_unpacked_size, staging))
                await self._check_space()
                await in_thread(self._directory.flush)
                yield Record(manifest.digest, config, size), staging
            finally:
                await in_thread(self._directory.delete, staging)

    def _read_config(self, staging: Path) -> ImageConfig:
        return manifests.parse_config(config_blob(staging, self._machine), self._machine)

    async def _supervise(self, tool: Coroutine[Any, Any, None], staging: Path) -> None:
        """Run a tool until it ends or uses too much space. Declared sizes cannot be trusted."""
        work = (tool, self._watch_space(), self._watch_size(staging))
        tasks = [asyncio.create_task(each) for each in work]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            await uninterrupted(asyncio.gather(*tasks, return_exceptions=True))

    async def _watch_space(self) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            await self._check_space()

    async def _watch_size(self, staging: Path) -> None:
        walk_s = 0.0
        while True:
            # Spend at most a tenth of the time on walking a large tree.
            await asyncio.sleep(max(5 * _POLL_S, 9 * walk_s))
            self._cache.collect_soon()
            started = time.monotonic()
            self._check_size(await in_thread(disk_usage, staging))
            walk_s = time.monotonic() - started

    async def _check_space(self) -> None:
        if (await in_thread(self._directory.space)).is_full():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _check_size(self, size_bytes: int) -> None:
        if size_bytes > self._max_bytes:
            limit = format_size(self._max_bytes)
            raise TooLarge(f"it needs more than {limit} of disk space (--image-max-size)")


def _unpacked_size(staging: Path) -> int:
    rootfs = staging / ROOTFS
    if rootfs.is_symlink() or not rootfs.is_dir():
        raise InvalidValue("layers", "/", "a layer deletes or replaces the root directory")
    return disk_usage(staging)
