"""The leader lease: the election's verdict and its expiry."""

import asyncio

from master.api.runtime.leader_lease import LeaderLease


class Watch:
    """A clock and a lease, both advanced manually."""

    def __init__(self, now_s=0.0, until_s=10.0):
        self.now_s = now_s
        self.until_s = until_s
        self.lease = LeaderLease(lambda: self.until_s, lambda: self.now_s)


async def test_leader_lease_without_an_election_is_always_valid():
    assert LeaderLease().is_valid()


async def test_leader_lease_expires_at_its_deadline_without_notification():
    watch = Watch()
    watch.now_s = 9.99
    assert watch.lease.is_valid()
    watch.now_s = 10.0
    assert not watch.lease.is_valid()
    watch.until_s = 20.0
    assert watch.lease.is_valid()


async def test_suspend_invalidates_the_leader_lease_until_resume():
    watch = Watch()
    watch.lease.suspend()
    assert (watch.lease.is_valid(), watch.lease.suspended) == (False, True)
    watch.lease.resume()
    assert (watch.lease.is_valid(), watch.lease.suspended) == (True, False)


async def test_extending_the_leader_lease_wakes_its_waiters():
    watch = Watch(now_s=11.0)
    waiting = asyncio.create_task(watch.lease.wait())
    await asyncio.sleep(0)
    assert not waiting.done()
    watch.until_s = 30.0
    async with asyncio.timeout(5):
        assert await waiting
    assert watch.lease.held == 1


async def test_ended_leader_lease_wakes_waiters_and_never_becomes_valid_again():
    watch = Watch()
    watch.lease.suspend()
    waiting = asyncio.create_task(watch.lease.wait())
    await asyncio.sleep(0)
    watch.lease.end()
    watch.lease.end()
    assert not await waiting
    watch.lease.resume()
    assert not watch.lease.is_valid()
    assert not await watch.lease.wait()


async def test_wait_returns_immediately_while_the_leader_lease_is_valid():
    watch = Watch()
    assert await watch.lease.wait()
    assert watch.lease.held == 0
