"""The division of slots among tenants."""

import asyncio
import random
from collections import Counter

import pytest

from agent.sharing.slots import FairSlots


class Holders:
    def __init__(self, limit):
        self.slots, self.held, self.queued, self.tasks = FairSlots(limit), Counter(), [], []

    async def _hold(self, tenant):
        async with self.slots.hold(tenant, lambda: self.queued.append(tenant)):
            self.held[tenant] += 1
            try:
                await asyncio.Event().wait()
            finally:
                self.held[tenant] -= 1

    async def change(self, start="", cancel=()):
        self.tasks += [asyncio.create_task(self._hold(each), name=each) for each in start]
        for task in list(cancel):
            self.tasks.remove(task)
            task.cancel()
        for _ in range(8):
            await asyncio.sleep(0)


async def test_modest_tenant_gets_its_share_at_once_and_the_greedy_one_shrinks_to_its_own():
    holders = Holders(8)
    await holders.change("a" * 20)
    await holders.change("b" * 5)
    assert holders.held == {"a": 8, "b": 4}
    assert Counter(holders.queued) == {"a": 12, "b": 1}
    await holders.change(cancel=holders.tasks[:8])
    assert holders.held == {"a": 4, "b": 4}
    await holders.change(cancel=holders.tasks)


@pytest.mark.parametrize("seed", range(5))
async def test_random_cancellations_lose_no_slot_and_starve_no_tenant(seed):
    rng, holders = random.Random(seed), Holders(4)
    for _ in range(100):
        ending = [each for each in holders.tasks if rng.random() < 0.2]
        await holders.change(rng.choices("aaabbcde", k=rng.randrange(5)), ending)
        wanted = Counter(each.get_name() for each in holders.tasks)
        assert holders.held.total() >= min(wanted.total(), 4)
        assert all(holders.held[t] >= min(n, max(4 // len(wanted), 1)) for t, n in wanted.items())
    await holders.change(cancel=holders.tasks)
    await holders.change("a" * 5)
    assert holders.held.total() == 4
    await holders.change(cancel=holders.tasks)
