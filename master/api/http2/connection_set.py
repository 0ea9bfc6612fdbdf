"""The established connections of one process, with their keepalives and graceful shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Callable
from typing import Final

from master.api.http2.connection import CHECK_INTERVAL_S, Connection

# Keepalive checks are staggered over this number of connection groups.
_GROUPS: Final = 10


class ConnectionSet:
    """A set of connections on one event loop."""

    def __init__(self) -> None:
        self._groups: list[dict[Connection, None]] = [{} for _ in range(_GROUPS)]
        self._numbers = itertools.count()
        self._keepalive_timer: asyncio.TimerHandle | None = None
        # Set whenever a stream or a connection has ended.
        self._changed = asyncio.Event()

    def __len__(self) -> int:
        return sum(map(len, self._groups))

    def add(self, connection: Connection) -> None:
        self._groups[next(self._numbers) % _GROUPS][connection] = None

    def remove(self, connection: Connection) -> None:
        self._changed.set()
        for group in self._groups:
            group.pop(connection, None)

    def stream_ended(self) -> None:
        self._changed.set()

    def start_keepalives(self) -> None:
        self._check_keepalives(0)

    def stop_keepalives(self) -> None:
        if self._keepalive_timer is not None:
            self._keepalive_timer.cancel()

    async def close(self, grace_s: float) -> None:
        """Refuse new calls, allow `grace_s` for active ones, then close all connections."""
        self.stop_keepalives()
        for connection in self._all():
            connection.go_away()
        await self._until(lambda: not any(each.streams for each in self._all()), grace_s)
        for connection in self._all():
            connection.close()
        # Abort peers that do not read their remaining output.
        await self._until(lambda: not self, grace_s)
        for connection in self._all():
            connection.abort()
        await self._until(lambda: not self, grace_s)

    async def _until(self, condition: Callable[[], bool], within_s: float) -> None:
        """Wait up to `within_s` for `condition`, rechecking when a stream or connection ends."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()

    def _all(self) -> list[Connection]:
        return [connection for group in self._groups for connection in group]

    def _check_keepalives(self, group: int) -> None:
        self._keepalive_timer = asyncio.get_running_loop().call_later(
            CHECK_INTERVAL_S / _GROUPS, self._check_keepalives, (group + 1) % _GROUPS
        )
        for connection in list(self._groups[group]):
            connection.check_keepalive()
