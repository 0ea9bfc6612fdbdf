"""The registry's ZooKeeper storage on an in-memory tree."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from master.registry.zookeeper import ZooKeeperStorage
from tests.kit.master.fake_tree import FakeTree, Fault, World, no_faults

PATH = "/cluster/mesos-registry"


class OnFake(ZooKeeperStorage):
    """A storage with its own connection and no delay between retries."""

    def __init__(
        self, world: World, fault: Callable[[str], Fault] = no_faults, limit_s: float = 30.0
    ) -> None:
        self.fake = FakeTree(world, fault)
        # Clear this to block the storage at its next retry.
        self.may_retry = asyncio.Event()
        self.may_retry.set()
        super().__init__(self.fake, PATH, limit_s, self._no_pause)

    async def _no_pause(self, seconds: float) -> None:
        await asyncio.sleep(0)
        await self.may_retry.wait()
