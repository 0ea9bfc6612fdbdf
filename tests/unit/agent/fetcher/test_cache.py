"""The fetcher cache: shared downloads and eviction."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from agent.fetcher.cache import Cache, Key, Lease, NotCacheable, Reservation


def key(name: str, user: str = "0") -> Key:
    return (user, name, None)


class Filler:
    """A fill callback that writes `size` bytes once `gate` is set."""

    def __init__(self, size: int, *, open: bool = True) -> None:
        self.size = size
        self.times = 0
        self.gate = asyncio.Event()
        self.error: Exception | None = None
        if open:
            self.gate.set()

    async def __call__(self, fd: int, growing: Reservation) -> None:
        self.times += 1
        await self.gate.wait()
        if self.error is not None:
            raise self.error
        growing.grow(self.size)
        os.write(fd, b"x" * self.size)


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    made = Cache(tmp_path / "cache", 100)
    made.clear()
    return made


def files(cache: Cache) -> int:
    return len(list(cache.directory.iterdir()))


async def got(cache: Cache, name: str, size: int) -> None:
    (await cache.get(key(name), Filler(size))).release()


async def test_concurrent_fetcher_cache_requests_share_one_download(cache):
    filler = Filler(10, open=False)
    waiting = [asyncio.create_task(cache.get(key("a"), filler)) for _ in range(5)]
    await asyncio.sleep(0)
    filler.gate.set()
    leases = await asyncio.gather(*waiting)
    assert filler.times == 1
    for lease in leases:
        assert os.pread(lease.fd, 100, 0) == b"x" * 10
        lease.release()
    assert (cache.hits, cache.misses) == (4, 1)


async def test_fetcher_cache_entries_are_separate_per_user(cache):
    filler = Filler(10)
    for user in ("1", "2"):
        (await cache.get(key("a", user), filler)).release()
    assert filler.times == 2


async def test_failed_download_fails_all_waiters_and_is_not_cached(cache):
    filler = Filler(10, open=False)
    filler.error = RuntimeError("404")
    waiting = [asyncio.create_task(cache.get(key("a"), filler)) for _ in range(3)]
    await asyncio.sleep(0)
    filler.gate.set()
    results = await asyncio.gather(*waiting, return_exceptions=True)
    assert [str(each) for each in results] == ["404"] * 3
    assert filler.times == 1
    assert not files(cache)
    filler.error = None
    (await cache.get(key("a"), filler)).release()


async def test_waiting_fetcher_cache_request_takes_over_a_cancelled_download(cache):
    first, second = Filler(10, open=False), Filler(20)
    filling = asyncio.create_task(cache.get(key("a"), first))
    await asyncio.sleep(0)
    waiting = asyncio.create_task(cache.get(key("a"), second))
    await asyncio.sleep(0)
    filling.cancel()
    lease = await waiting
    assert lease.size == 20
    lease.release()
    assert files(cache) == 1


async def test_least_recently_used_fetcher_cache_entry_is_evicted_first(cache):
    for name in ("a", "b", "c"):
        await got(cache, name, 30)
    await got(cache, "a", 30)
    await got(cache, "d", 30)
    again = Filler(30)
    for name in ("a", "c", "d", "b"):
        (await cache.get(key(name), again)).release()
    assert again.times == 1  # for b
    assert cache.used_bytes == 90
    assert files(cache) == 3


async def test_fetcher_cache_entry_in_use_is_not_evicted(cache):
    lease: Lease = await cache.get(key("a"), Filler(60))
    with pytest.raises(NotCacheable):
        await cache.get(key("b"), Filler(60))
    assert cache.used_bytes == 60
    lease.release()
    await got(cache, "b", 60)
    assert len(cache) == 1


async def test_download_that_bypasses_the_cache_on_a_short_disk_names_the_disk(cache, monkeypatch):
    monkeypatch.setattr("shutil.disk_usage", lambda _: Mock(free=100))
    with pytest.raises(NotCacheable, match="disk has too little free space"):
        await cache.get(key("a"), Filler(60))


async def test_file_larger_than_the_cache_is_not_cacheable(cache):
    await got(cache, "small", 10)
    with pytest.raises(NotCacheable):
        await cache.get(key("a"), Filler(101))
    assert files(cache) <= 1


async def test_concurrent_downloads_do_not_overcommit_the_cache(cache):
    first, second = Filler(60, open=False), Filler(60, open=False)
    one = asyncio.create_task(cache.get(key("a"), first))
    two = asyncio.create_task(cache.get(key("b"), second))
    await asyncio.sleep(0)
    first.gate.set()
    second.gate.set()
    results = await asyncio.gather(one, two, return_exceptions=True)
    kinds = sorted(type(each).__name__ for each in results)
    assert kinds == ["Lease", "NotCacheable"]
    for each in results:
        if isinstance(each, Lease):
            each.release()


@pytest.mark.parametrize("change", ["written", "removed", "longer"])
async def test_modified_or_removed_cache_file_is_fetched_again(cache, change):
    await got(cache, "a", 10)
    (path,) = cache.directory.iterdir()
    if change == "removed":
        path.unlink()
    else:
        path.write_bytes(b"y" * (10 if change == "written" else 11))
        os.utime(path, (1, 1))
    filler = Filler(10)
    (await cache.get(key("a"), filler)).release()
    assert filler.times == 1


async def test_discarded_cache_entry_is_fetched_again(cache):
    await got(cache, "a", 10)
    cache.discard(key("a"))
    cache.discard(key("never"))
    assert not files(cache)
    filler = Filler(10)
    (await cache.get(key("a"), filler)).release()
    assert filler.times == 1


async def test_unwritable_cache_directory_makes_files_not_cacheable(cache):
    cache.directory.rmdir()
    with pytest.raises(NotCacheable, match="cannot be written"):
        await cache.get(key("a"), Filler(1))


async def test_clearing_the_fetcher_cache_removes_files_of_an_earlier_run(cache, tmp_path):
    await got(cache, "a", 10)
    again = Cache(tmp_path / "cache", 100)
    again.clear()
    assert not files(again)
    assert not len(again)


async def is_hit(cache: Cache, tenant: str, name: str, size: int) -> bool:
    lease = await cache.get(key(name, tenant), Filler(size), tenant)
    lease.release()
    return lease.found


async def test_fetcher_cache_evicts_from_the_tenant_that_uses_most(cache):
    await is_hit(cache, "bob", "oldest", 10)
    for number in range(10):
        await is_hit(cache, "alice", str(number), 30)
    await is_hit(cache, "bob", "second", 20)
    assert await is_hit(cache, "bob", "oldest", 10)
    assert await is_hit(cache, "alice", "9", 30)
    cache.free(1)
    assert cache.used_bytes == 60


async def test_large_download_bypasses_the_cache_rather_than_evict_a_modest_tenant(cache):
    await is_hit(cache, "bob", "small", 10)
    with pytest.raises(NotCacheable):
        await is_hit(cache, "alice", "large", 95)
    assert await is_hit(cache, "bob", "small", 10)
