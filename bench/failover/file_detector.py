"""Leader detection from a file, for runs without ZooKeeper."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Final

from mesos_py.base.address import Address, parse_address
from mesos_py.election import Detector

POLL_S: Final = 0.005


class FileDetector(Detector):
    """A detector that polls a file for the addresses of the leader and its successors."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._leader, *self._successors = self._read()
        # Set and replaced each time `watch` sees a new leader.
        self._changed = asyncio.Event()

    async def leader(self) -> Address:
        return self._leader

    async def successors(self) -> list[Address]:
        return self._successors

    async def news(self, left: Address) -> None:
        while self._leader == left:
            await self._changed.wait()

    async def watch(self) -> AsyncGenerator[Address]:
        seen: Address | None = None
        while True:
            self._leader, *self._successors = self._read()
            if self._leader != seen:
                seen = self._leader
                self._changed.set()
                self._changed = asyncio.Event()
                yield self._leader
            await asyncio.sleep(POLL_S)

    def _read(self) -> list[Address]:
        return [parse_address(each, "leader") for each in self._path.read_text().split()]
