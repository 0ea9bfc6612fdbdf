"""Leader detection and election without ZooKeeper."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Sequence
from typing import TYPE_CHECKING

from mesos_py.base.address import Address
from mesos_py.election.base import Contender, Detector, Standing
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2

if TYPE_CHECKING:
    from mesos_py.security.identity import Identity
    from mesos_py.security.known_masters import KnownMasters


class StandaloneDetector(Detector):
    """A detector that cycles through a fixed list of addresses.

    A hinted address is tried next. On failure, the hint is dropped and the detector moves on.
    """

    def __init__(self, addresses: Sequence[Address]) -> None:
        if not addresses:
            raise InvalidValue("master", "", "must name at least one address")
        self._addresses = tuple(addresses)
        self._index = 0
        self._hinted: Address | None = None
        self._watchers: set[asyncio.Event] = set()

    @property
    def current(self) -> Address:
        return self._hinted or self._addresses[self._index]

    async def leader(self) -> Address:
        return self.current

    async def successors(self) -> list[Address]:
        return [each for each in self._addresses if each != self.current]

    async def watch(self) -> AsyncIterator[Address]:
        changed = asyncio.Event()
        self._watchers.add(changed)
        try:
            seen: Address | None = None
            while True:
                changed.clear()
                if self.current != seen:
                    seen = self.current
                    yield seen
                else:
                    await changed.wait()
        finally:
            self._watchers.discard(changed)

    def hint(self, address: Address) -> None:
        if address in self._addresses:
            self._index = self._addresses.index(address)
            self._hinted = None
        else:
            self._hinted = address
        self._wake()

    def failed(self, address: Address) -> None:
        # Ignore late failures of earlier addresses.
        if address != self.current:
            return
        # Advance even after a failed hint, because its source may keep repeating it.
        self._hinted = None
        self._index = (self._index + 1) % len(self._addresses)
        self._wake()

    def _wake(self) -> None:
        for changed in self._watchers:
            changed.set()


class LearningDetector(StandaloneDetector):
    """A detector that replaces its addresses with the masters that each leader announces."""

    def __init__(self, known: KnownMasters, identity: Identity) -> None:
        super().__init__(known.addresses())
        self._known = known
        self._identity = identity

    def accepted(self, leader: types_pb2.MasterInfo) -> None:
        self._known.learn(leader.master_list, self._identity.tls)
        self._update_addresses()

    def failed(self, address: Address) -> None:
        # Another client in this process may have learned of new masters.
        self._known.reload()
        self._update_addresses()
        super().failed(address)

    def _update_addresses(self) -> None:
        if (addresses := tuple(self._known.addresses())) != self._addresses:
            current, self._addresses, self._index = self.current, addresses, 0
            # Keep the current address, because a change would close the connection to the leader.
            self.hint(current)


class StandaloneContender(Contender):
    """A contender for a single master, which always leads in epoch 1."""

    EPOCH = 1

    def __init__(self) -> None:
        self._resigned = asyncio.Event()

    async def elected(self, info: types_pb2.MasterInfo) -> None:
        pass

    async def watch(self) -> AsyncIterator[Standing]:
        if not self._resigned.is_set():
            yield Standing.LEADING
            await self._resigned.wait()
        yield Standing.LOST

    def certain_until_s(self) -> float:
        return -math.inf if self._resigned.is_set() else math.inf

    async def resign(self) -> None:
        self._resigned.set()
