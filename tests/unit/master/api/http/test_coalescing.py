"""Request coalescing: concurrent callers share a response that is computed after they asked, never
before.
"""

import asyncio

import pytest

from master.api.http.coalescing import Coalescer


class Work:
    """A computation that returns its start count once the test releases it."""

    def __init__(self):
        self.begun = self.at_once = self.most_at_once = 0
        self.let = asyncio.Event()

    async def make(self):
        self.begun += 1
        number = self.begun
        self.at_once += 1
        self.most_at_once = max(self.most_at_once, self.at_once)
        await self.let.wait()
        self.at_once -= 1
        return b"%d" % number


async def asked(batches, key, make):
    """Start a request and let it run as far as it can."""
    task = asyncio.create_task(batches.get(key, make))
    for _ in range(3):
        await asyncio.sleep(0)
    return task


async def test_identical_requests_arriving_mid_computation_share_one_fresh_response():
    batches, work = Coalescer(), Work()
    first = await asked(batches, "state", work.make)
    others = [await asked(batches, "state", work.make) for _ in range(10)]
    another = await asked(batches, "tasks", work.make)
    assert work.begun == 1
    work.let.set()
    assert await first == b"1"
    assert {await each for each in others} == {b"2"}
    assert await another == b"3"
    assert work.most_at_once == 1


async def test_cancelling_one_coalesced_request_does_not_affect_the_others():
    batches, work = Coalescer(), Work()
    first = await asked(batches, "state", work.make)
    second = await asked(batches, "state", work.make)
    third = await asked(batches, "state", work.make)
    first.cancel()
    second.cancel()
    work.let.set()
    assert await third == b"2"


async def test_failed_coalesced_computation_fails_only_its_own_waiters():
    batches, work = Coalescer(), Work()

    async def fail():
        await work.let.wait()
        raise ValueError("no")

    failing = [await asked(batches, "state", fail)]
    fine = await asked(batches, "state", work.make)
    work.let.set()
    for each in failing:
        with pytest.raises(ValueError, match="no"):
            await each
    assert await fine == b"1"
