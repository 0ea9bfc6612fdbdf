"""The gRPC channels from an agent or scheduler to the leading master and its likely successors.

Connecting in advance avoids thousands of TCP and TLS handshakes during a failover. An idle
connection grants no access: the master checks the certificate against its current policy for each
stream.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from typing import Final, NamedTuple

import grpc.aio

from mesos_py.base.address import Address
from mesos_py.election import Detector
from mesos_py.errors import MesosPyError
from mesos_py.security.identity import Identity
from mesos_py.security.tls.contexts import Tls
from mesos_py.transport import rpc

# Idle channels are opened and checked at random intervals of one to two times this value.
REFRESH_S: Final = 5.0


class _Entry(NamedTuple):
    address: Address
    channel: grpc.aio.Channel
    tls: Tls | None
    opened_ahead: bool


class MasterChannels:
    """At most one gRPC channel in use, plus an idle channel to each master that may lead next."""

    def __init__(
        self, detector: Detector, identity: Identity, *, loopback_only: bool = False
    ) -> None:
        self._loopback_only = loopback_only
        self._detector = detector
        self._identity = identity
        self._idle: dict[Address, _Entry] = {}
        self._in_use: tuple[_Entry, asyncio.Task[None]] | None = None

    def acquire(self, address: Address) -> grpc.aio.Channel:
        """Return a channel for one stream. Call `release` when the stream has ended."""
        if address in self._idle and self._is_usable(self._idle[address]):
            entry = self._idle.pop(address)
        else:
            entry = self._open(address, ahead=False)
        self._in_use = entry, asyncio.create_task(self._refresh_periodically())
        return entry.channel

    async def release(self, *, not_leader: bool = False) -> None:
        """Stop using the current channel, and normally close it.

        A channel that was opened in advance is kept if its master is not the leader yet
        (`not_leader`), because that master may still be elected.
        """
        if self._in_use is None:
            return
        (entry, refreshing), self._in_use = self._in_use, None
        refreshing.cancel()
        if not_leader and entry.opened_ahead and entry.address not in self._idle:
            self._idle[entry.address] = entry
        else:
            await entry.channel.close()

    async def refresh(self) -> None:
        """Connect to the masters that may lead next, and close stale channels.

        Raises Unavailable.
        """
        wanted = await self._detector.successors()
        for address, entry in list(self._idle.items()):
            if address not in wanted or not self._is_usable(entry):
                await self._idle.pop(address).channel.close()
        for address in wanted:
            if address not in self._idle:
                self._idle[address] = self._open(address, ahead=True)
                self._idle[address].channel.get_state(try_to_connect=True)

    async def close(self) -> None:
        """Close all channels."""
        await self.release()
        while self._idle:
            await self._idle.popitem()[1].channel.close()

    async def _refresh_periodically(self) -> None:
        while True:
            await asyncio.sleep(random.uniform(REFRESH_S, 2 * REFRESH_S))
            # Ignore errors, because the leader detector already logs them.
            with contextlib.suppress(MesosPyError):
                await self.refresh()

    def _open(self, address: Address, *, ahead: bool) -> _Entry:
        tls = self._identity.tls()
        channel = rpc.open_channel(address, self._identity, loopback_only=self._loopback_only)
        return _Entry(address, channel, tls, ahead)

    def _is_usable(self, entry: _Entry) -> bool:
        # Do not reuse a channel after the TLS files were reloaded. Its certificate may be revoked,
        # or the master may no longer be trusted.
        return entry.tls is self._identity.tls() and rpc.is_up(entry.channel)
