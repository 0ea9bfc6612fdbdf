"""A cache of gRPC channels to block services."""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Final

import grpc.aio

from mesos_py.errors import Unavailable
from mesos_py.transport import rpc

# A long-running program can see thousands of executors.
MAX_IDLE: Final = 64


@dataclass(slots=True, eq=False)
class _Entry:
    channel: grpc.aio.Channel
    users: int = 0


class Channels:
    """An LRU cache with one channel per address, for use on a single event loop.

    Channels to unreachable peers are evicted immediately.
    """

    def __init__(
        self,
        open_channel: Callable[[str], grpc.aio.Channel] = rpc.open_channel,
        max_idle: int = MAX_IDLE,
    ) -> None:
        self._open_channel = open_channel
        self._max_idle = max_idle
        self._entries: OrderedDict[str, _Entry] = OrderedDict()
        # Evicted channels that are still in use.
        self._evicted: set[_Entry] = set()

    def pin(self, address: str) -> grpc.aio.Channel:
        """Return a channel to `address` that stays open until `close`."""
        return self._acquire(address).channel

    @contextlib.asynccontextmanager
    async def borrow(self, address: str) -> AsyncIterator[grpc.aio.Channel]:
        entry = self._acquire(address)
        try:
            yield entry.channel
        except Unavailable:
            self._evict(address, entry)
            raise
        finally:
            entry.users -= 1
            await self._close_idle()

    async def forget(self, address: str) -> None:
        """Evict the channel to `address`. Fetches in progress can finish."""
        if (entry := self._entries.get(address)) is not None:
            self._evict(address, entry)
            await self._close_idle()

    async def close(self) -> None:
        """Close all channels, including those in use."""
        closing = [*self._entries.values(), *self._evicted]
        self._entries.clear()
        self._evicted.clear()
        for each in closing:
            await each.channel.close()

    def _acquire(self, address: str) -> _Entry:
        entry = self._entries.get(address)
        if entry is None:
            entry = self._entries[address] = _Entry(self._open_channel(address))
        self._entries.move_to_end(address)
        entry.users += 1
        return entry

    def _evict(self, address: str, entry: _Entry) -> None:
        if self._entries.get(address) is entry:
            del self._entries[address]
            self._evicted.add(entry)

    async def _close_idle(self) -> None:
        idle = [(address, entry) for address, entry in self._entries.items() if not entry.users]
        for address, entry in idle[: max(0, len(idle) - self._max_idle)]:
            self._evict(address, entry)
        closing = [each for each in self._evicted if not each.users]
        self._evicted.difference_update(closing)
        for each in closing:
            await each.channel.close()
