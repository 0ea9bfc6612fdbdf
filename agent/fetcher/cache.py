"""Cache of fetched files, shared by tasks with the same user and URI.

Concurrent requests wait for a single download. Eviction takes the least recently used entry of the
tenant that uses the most space, and never an entry in use. The cache is cleared when the agent
starts, and must be used from one event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections import Counter, OrderedDict, deque
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, Protocol

from mesos_py.telemetry import logs

log = logs.get("agent.fetcher")

# A cache key: (owner, URI, expected checksum). The owner is a uid, or a user name for an upload.
type Key = tuple[str, str, tuple[str, str] | None]
_DIRECTORY_MODE: Final = 0o700


class NotCacheable(Exception):
    """The file cannot be cached and must be fetched directly."""


class Reservation(Protocol):
    """Cache space reserved for a download in progress."""

    def grow(self, size: int) -> None:
        """Extend the reservation to `size` bytes. Raises `NotCacheable`."""
        ...


# Downloads into the given descriptor. Raises `NotCacheable` or a fetch error.
type Fill = Callable[[int, Reservation], Awaitable[None]]


class _Entry:
    __slots__ = ("error", "name", "ready", "settled", "size", "stamp", "tenant", "used_by")

    def __init__(self, name: str, tenant: str) -> None:
        self.tenant = tenant
        self.name = name
        # The reserved size, while the download is in progress.
        self.size = 0
        self.ready = False
        self.used_by = 0
        self.settled = asyncio.Event()
        # Why the download failed. None if it succeeded or was cancelled.
        self.error: Exception | None = None
        # (size, mtime), used to detect modification.
        self.stamp = (0, 0)


class Lease:
    """An open cache file that is protected from eviction until `release` is called."""

    def __init__(self, entry: _Entry, fd: int, *, found: bool) -> None:
        self._entry = entry
        self.fd = fd
        # Whether this was a cache hit.
        self.found = found
        entry.used_by += 1

    @property
    def size(self) -> int:
        return self._entry.size

    def release(self) -> None:
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1
            self._entry.used_by -= 1


class Cache:
    """A cache of at most `capacity_bytes` that has exclusive use of `directory`."""

    def __init__(self, directory: Path, capacity_bytes: int) -> None:
        self.directory = directory
        self.capacity_bytes = capacity_bytes
        # Least recently used first.
        self._entries: OrderedDict[Key, _Entry] = OrderedDict()
        self._names = 0
        self.hits = 0
        self.misses = 0

    def clear(self) -> None:
        """Delete and recreate the cache directory. Raises OSError."""
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True, mode=_DIRECTORY_MODE)

    @property
    def used_bytes(self) -> int:
        return sum(entry.size for entry in self._entries.values())

    def __len__(self) -> int:
        return len(self._entries)

    async def get(self, key: Key, fill: Fill, tenant: str = "") -> Lease:
        """Lease a cached file, calling `fill` to download it on a miss.

        Raises `NotCacheable` or the download's error, which concurrent requests for the key share.
        """
        while True:
            entry = self._entries.get(key)
            if entry is None:
                return await self._fill(key, fill, tenant)
            if not entry.ready:
                await entry.settled.wait()
                if entry.error is not None:
                    raise entry.error
                continue
            lease = self._lease(entry, found=True)
            if lease is not None:
                self.hits += 1
                self._entries.move_to_end(key)
                return lease
            log.warning("cached file was modified; fetching it again", uri=key[1])
            self._remove(key, entry)

    def discard(self, key: Key) -> None:
        """Evict an entry that turned out to be invalid."""
        entry = self._entries.get(key)
        if entry is not None and entry.ready:
            self._remove(key, entry)

    def free(self, size: int) -> None:
        """Evict unused entries until `size` bytes are freed or none is left."""
        for key in self._victims(size, self._by_tenant()):
            self._remove(key, self._entries[key])

    async def _fill(self, key: Key, fill: Fill, tenant: str) -> Lease:
        self.misses += 1
        self._names += 1
        entry = self._entries[key] = _Entry(str(self._names), tenant)
        path = self.directory / entry.name
        try:
            fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            try:
                await fill(fd, _EntryReservation(self, entry))
                found = os.fstat(fd)
            finally:
                os.close(fd)
            self._grow(entry, found.st_size)
            entry.stamp = (found.st_size, found.st_mtime_ns)
            entry.ready = True
            lease = self._lease(entry, found=False)
            if lease is None:
                raise NotCacheable("the file in the cache has vanished")
            return lease
        except BaseException as error:
            if isinstance(error, OSError):
                error = NotCacheable(f"the cache cannot be written: {error.strerror}")
            if isinstance(error, Exception):
                entry.error = error
            entry.ready = False
            self._remove(key, entry)
            raise error from None
        finally:
            entry.settled.set()

    def _lease(self, entry: _Entry, *, found: bool) -> Lease | None:
        try:
            fd = os.open(self.directory / entry.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
        except OSError:
            return None
        status = os.fstat(fd)
        if (status.st_size, status.st_mtime_ns) != entry.stamp:
            os.close(fd)
            return None
        return Lease(entry, fd, found=found)

    def _grow(self, entry: _Entry, size: int) -> None:
        if size > entry.size:
            used, capacity = self._by_tenant(), self._usable_bytes()
            used[entry.tenant] += size - entry.size
            needed = used.total() - capacity
            victims = self._victims(needed, used, entry.tenant, capacity // len(used))
            if sum(self._entries[key].size for key in victims) < needed:
                if capacity < self.capacity_bytes:
                    raise NotCacheable("the agent's disk has too little free space for the cache")
                raise NotCacheable("the cache is full of files that are in use")
            for key in victims:
                self._remove(key, self._entries[key])
        entry.size = size

    def _usable_bytes(self) -> int:
        """Return the cache's size limit, capped at half of the disk space available to it.

        The cap is needed because no disk quota covers the cache.
        """
        stored = sum(entry.size for entry in self._entries.values() if entry.ready)
        return min(self.capacity_bytes, (shutil.disk_usage(self.directory).free + stored) // 2)

    def _by_tenant(self) -> Counter[str]:
        used: Counter[str] = Counter()
        for entry in self._entries.values():
            used[entry.tenant] += entry.size
        return used

    def _victims(
        self, needed: int, used: Counter[str], requester: str = "", share: int = 0
    ) -> list[Key]:
        """Choose cache entries to evict in order to free `needed` bytes.

        Entries are taken only from the tenant `requester`, and from tenants that use more than
        `share` bytes.
        """
        unused: dict[str, deque[Key]] = {tenant: deque() for tenant in used}
        for key, entry in self._entries.items():
            if entry.ready and not entry.used_by:
                unused[entry.tenant].append(key)
        victims: list[Key] = []
        while needed > 0:
            able = [x for x in used if unused[x] and (x == requester or used[x] > share)]
            if not able:
                break
            tenant = max(able, key=used.__getitem__)
            victims.append(unused[tenant].popleft())
            size = self._entries[victims[-1]].size
            used[tenant] -= size
            needed -= size
        return victims

    def _remove(self, key: Key, entry: _Entry) -> None:
        if self._entries.get(key) is entry:
            del self._entries[key]
        with contextlib.suppress(FileNotFoundError):
            (self.directory / entry.name).unlink()


class _EntryReservation:
    def __init__(self, cache: Cache, entry: _Entry) -> None:
        self._cache = cache
        self._entry = entry

    def grow(self, size: int) -> None:
        if size > self._entry.size:
            self._cache._grow(self._entry, size)
