"""The page cache, which builds a page once for many concurrent requests."""

import asyncio
import gzip
import hashlib
from functools import partial

import pytest

from mesos_py.http import cache as cache_module
from mesos_py.http.cache import LARGE_BYTES, MAX_PAGES, OLDEST_S, TIMES, Page, PageCache


class Maker:
    """Page builder that returns a new body on each call, once the test releases it."""

    def __init__(self) -> None:
        self.made = 0
        self.begun, self.go = asyncio.Event(), asyncio.Event()

    async def __call__(self) -> bytes:
        self.made += 1
        self.begun.set()
        body = str(self.made).encode()
        await self.go.wait()
        return body


class Clock:
    """Clock that advances only when the test moves it."""

    def __init__(self) -> None:
        self.now_s = 1000.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
async def make():
    return Maker()


async def asked(cache, make):
    """Start a request for the page and return its pending future."""
    waiting = asyncio.ensure_future(cache.get("page", make))
    await make.begun.wait()
    await asyncio.sleep(0)
    return waiting


async def test_concurrent_requests_share_one_http_response_build(make):
    cache = PageCache()
    waiting = [await asked(cache, make) for _ in range(5)]
    make.go.set()
    pages = [await each for each in waiting]
    assert make.made == 1
    assert {id(each) for each in pages} == {id(pages[0])}


async def test_cancelled_request_does_not_cancel_the_http_response_build_for_others(make):
    cache = PageCache()
    first, second = await asked(cache, make), await asked(cache, make)
    first.cancel()
    await asyncio.sleep(0)
    make.go.set()
    assert (await second).body == b"1"


async def test_failed_http_response_build_raises_and_is_not_cached(make):
    async def fail() -> bytes:
        raise LookupError("no such page")

    cache = PageCache()
    for _ in range(2):
        with pytest.raises(LookupError):
            await cache.get("page", fail)
    make.go.set()
    assert (await cache.get("page", make)).body == b"1"


@pytest.mark.parametrize(("cost_s", "kept_s"), [(0.0, 0.0), (0.01, TIMES * 0.01), (60.0, OLDEST_S)])
async def test_http_response_is_cached_for_ten_times_its_build_time_up_to_a_cap(
    clock, make, cost_s, kept_s
):
    cache = PageCache(clock)
    waiting = await asked(cache, make)
    clock.now_s += cost_s
    make.go.set()
    assert (await waiting).body == b"1"
    clock.now_s += kept_s - 0.001
    if kept_s:
        assert (await cache.get("page", make)).body == b"1"
    clock.now_s += 0.002
    assert (await cache.get("page", make)).body == b"2"


async def test_clear_discards_cached_http_responses(clock, make):
    cache = PageCache(clock)
    waiting = await asked(cache, make)
    clock.now_s += 1.0
    make.go.set()
    await waiting
    cache.clear()
    assert (await cache.get("page", make)).body == b"2"


async def test_number_of_cached_http_responses_is_bounded(clock, make):
    make.go.set()
    cache = PageCache(clock)
    for number in range(MAX_PAGES + 10):
        await cache.get(number, make)
    assert len(cache._pages) == MAX_PAGES


async def test_etags_are_equal_only_for_equal_bodies(make):
    cache = PageCache()

    async def body(text: bytes) -> bytes:
        return text

    bodies = (b"a", b"a", b"b")
    pages = [await cache.get(key, partial(body, text)) for key, text in enumerate(bodies)]
    assert pages[0].etag == pages[1].etag != pages[2].etag


async def test_cached_page_body_is_compressed_only_once(make):
    make.go.set()
    page = await PageCache().get("page", make)
    packed = await page.packed()
    assert gzip.decompress(packed) == page.body
    assert await page.packed() is packed


async def test_concurrent_requests_share_one_compression(monkeypatch):
    packed = []

    def pack(body: bytes) -> bytes:
        packed.append(body)
        return b"packed " + body

    monkeypatch.setattr(cache_module, "_gzip", pack)
    page = Page(b"body", '"e"', 0.0)
    first, *others = [asyncio.ensure_future(page.packed()) for _ in range(5)]
    await asyncio.sleep(0)
    first.cancel()
    assert await asyncio.gather(*others) == [b"packed body"] * 4
    assert await page.packed() == b"packed body"
    assert packed == [b"body"]


async def test_etag_is_the_blake2b_digest_for_small_and_large_pages():
    async def small() -> bytes:
        return b"x"

    async def large() -> bytes:
        return b"x" * LARGE_BYTES

    cache = PageCache()
    assert (await cache.get("small", small)).etag == '"' + named(b"x") + '"'
    assert (await cache.get("large", large)).etag == '"' + named(b"x" * LARGE_BYTES) + '"'


def named(body: bytes) -> str:
    return hashlib.blake2b(body, digest_size=12).hexdigest()
