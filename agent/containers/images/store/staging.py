"""The directories of running pulls, and the limits on their disk space."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.containers.images.store.cache import Cache
from agent.containers.images.store.concurrency import in_thread, watched
from agent.containers.images.store.core.space import greediest
from agent.containers.images.store.directory import disk_usage
from agent.sandboxes.pressure import LARGE, RESERVE
from agent.sharing.stored import Stored
from mesos_py.base.human_units import format_size
from mesos_py.errors import TooLarge, Unavailable

_POLL_S: Final = 0.1
# The estimated disk space for unpacking a layer, as a multiple of its download size.
_EXPANSION: Final = 3

# A callback that frees space outside the store. It takes the tenant, the pull's size, and a
# function that returns the bytes still missing.
type MakeRoom = Callable[[str, int, Callable[[], int]], Awaitable[None]]


class Displaced(OSError):
    """A write failed because another tenant's pull filled the disk between free-space checks."""


@dataclass(eq=False)
class Staging:
    """The temporary directory of one pull. `peak_bytes` is measured only on a full disk."""

    tenant: str
    path: Path
    peak_bytes: int = 0
    # Whether another tenant's larger pulls have filled the disk during this pull.
    displaced: bool = False


class StagingArea:
    """Divides the disk among pulls. Methods raise TooLarge or OSError."""

    def __init__(self, cache: Cache, max_bytes: int) -> None:
        self.max_bytes = max_bytes
        self._cache = cache
        self._directory = cache.directory
        self._active: list[Staging] = []
        self.make_room: MakeRoom | None = None
        # Whether to keep tenants with large images out of the last free space.
        self.guards_reserve = False

    def stored(self) -> list[Stored]:
        """Return the directories of the running pulls. Thread-safe."""
        return [Stored(each.path, frozenset([each.tenant])) for each in list(self._active)]

    @contextlib.asynccontextmanager
    async def create(self, tenant: str, download_bytes: int) -> AsyncIterator[Staging]:
        """Free disk space for a download, and yield a temporary directory for it."""
        # A pull that can never fit must not evict other images first.
        space = await in_thread(self._directory.space)
        if download_bytes > space.total_bytes:
            raise _no_space()
        incoming_bytes = _EXPANSION * download_bytes
        await self._cache.collect(incoming_bytes, tenant)
        if self.make_room is not None and space.lacking_bytes(incoming_bytes):
            await self.make_room(
                tenant,
                incoming_bytes,
                lambda: self._directory.space().lacking_bytes(incoming_bytes),
            )
        staging = Staging(tenant, self._directory.scratch_path())
        self._active.append(staging)
        try:
            await self.wait_for_space(staging)
            await in_thread(staging.path.mkdir)
            yield staging
        except (OSError, Unavailable) as error:
            if is_no_space(error):
                await self._blame(list(self._active))
                if staging.displaced:
                    raise Displaced(*_no_space().args) from None
            raise
        finally:
            try:
                await in_thread(self._directory.delete, staging.path)
            finally:
                self._active.remove(staging)

    async def supervise(self, staging: Staging, work: Awaitable[None]) -> None:
        """Run one step of a pull. Abort it if the disk fills and this pull is the main cause."""
        await watched(work, self._watch_space(staging))
        await self.wait_for_space(staging)

    async def wait_for_space(self, staging: Staging) -> None:
        """Wait while the disk is full. Raise OSError if this pull must be aborted to free space."""
        if self.guards_reserve:
            await self._check_reserve(staging.tenant)
        while True:
            # List the pulls before checking the disk. In the opposite order, the pull that filled
            # the disk could finish between the two steps, and the wrong pull would be aborted.
            rivals = list(self._active)
            if not (await in_thread(self._directory.space)).is_full():
                return
            if await self._blame(rivals) is staging:
                staging.displaced = False
                raise _no_space()
            await asyncio.sleep(_POLL_S)

    async def _check_reserve(self, tenant: str) -> None:
        """Raise TooLarge if a tenant with large images in use is taking the last free space."""
        space = await in_thread(self._directory.space)
        if space.free_bytes >= RESERVE * space.total_bytes:
            return
        if (used := self._cache.bytes_in_use(tenant)) > LARGE * space.total_bytes:
            await self._cache.collect()
            if (await in_thread(self._directory.space)).free_bytes < RESERVE * space.total_bytes:
                raise TooLarge(
                    f"the agent's disk is nearly full, and user {tenant!r} already has "
                    f"{format_size(used)} of images in use; stop tasks that use other images"
                )

    async def _blame(self, rivals: list[Staging]) -> Staging:
        """Choose the pull to abort on a full disk, and mark other tenants' pulls as `displaced`."""
        for each in rivals if len(rivals) > 1 else ():
            size = await in_thread(disk_usage, each.path)
            # Compare peak sizes. An aborted pull shrinks as its files are deleted, so comparing
            # current sizes would abort a second pull.
            each.peak_bytes = max(each.peak_bytes, size)
        culprit = rivals[greediest([(each.tenant, each.peak_bytes) for each in rivals])]
        for each in rivals:
            each.displaced |= each.tenant != culprit.tenant
        return culprit

    async def watch_size(self, tree: Path, lower_bytes: int) -> None:
        """Watch a layer that is being unpacked, and raise TooLarge once the image is too large.

        Sparse files and overlayfs copy-ups can make a layer far larger than its tar file.
        """
        walk_s = 0.0
        while True:
            # Spend at most a tenth of the time on walking a large tree.
            await asyncio.sleep(max(5 * _POLL_S, 9 * walk_s))
            started = time.monotonic()
            self.check_size(lower_bytes + await in_thread(disk_usage, tree))
            walk_s = time.monotonic() - started

    def check_size(self, size_bytes: int) -> None:
        if size_bytes > self.max_bytes:
            raise self.too_large()

    def too_large(self) -> TooLarge:
        limit = format_size(self.max_bytes)
        return TooLarge(f"it needs more than {limit} of disk space (--image-max-size)")

    async def _watch_space(self, staging: Staging) -> None:
        while True:
            await asyncio.sleep(_POLL_S)
            self._cache.collect_soon()
            await self.wait_for_space(staging)


def is_no_space(error: Exception) -> bool:
    # skopeo and umoci report a full disk only as text.
    return os.strerror(errno.ENOSPC).lower() in str(error).lower()


def _no_space() -> OSError:
    return OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
