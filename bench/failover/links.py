"""The connections of emulated agents and frameworks (peers) during a failover.

Each peer has its own connections and follows the retry rules of `agent/api/master_link.py` and
`mesos_py/scheduler/link.py`. The peers of one process share a leader detector.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from bench.kit.http2 import Connection
from bench.kit.peers import Agent, Framework, World
from bench.kit.tls import TlsClient
from mesos_py.base.address import Address
from mesos_py.election import Backoff, Detector, Patience, rest
from mesos_py.election.base import ELECTION_TIMEOUT_S
from mesos_py.transport import rpc

# The maximum number of connections that one process opens at a time. Opening does not wait for the
# master. Without a limit, the load generator falls so far behind that peers time out although the
# master has answered.
OPENING: Final = 32


@dataclass
class PeerGroup:
    """The registration progress of all agents or all frameworks."""

    total: int
    connected: int = 0
    all_connected_s: float | None = None
    # Time of each registration in the current round.
    registered_s: list[float] = field(default_factory=list)


@dataclass
class FailoverWorld(World):
    """The shared leader detector and the measurements of the current round."""

    detector: Detector
    agents: PeerGroup
    frameworks: PeerGroup
    # When offers arrived from the new leader.
    offers_s: list[float] = field(default_factory=list)
    # The agents that the master reported to frameworks as lost, and the number of tasks on those
    # agents.
    lost_agents: set[str] = field(default_factory=set)
    lost_tasks: int = 0
    # The address of the leader that is killed in this round. Peers wait instead of retrying it,
    # which would only overload the load generator.
    killed: Address | None = None
    attempts: int = 0
    refused: int = 0
    connected_ahead: int = 0
    opening: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(OPENING))

    def start_round(self) -> None:
        """Reset the measurements before the leader is killed."""
        for group in (self.agents, self.frameworks):
            group.registered_s.clear()
            group.all_connected_s = None
        self.offers_s.clear()
        self.lost_agents.clear()
        self.attempts = self.refused = self.connected_ahead = self.lost_tasks = 0
        self.errors.clear()

    @property
    def all_connected(self) -> bool:
        return all(group.connected == group.total for group in (self.agents, self.frameworks))

    @property
    def all_reconnected(self) -> bool:
        """Whether all peers are connected and have re-registered in the current round."""
        return self.all_connected and all(
            len(group.registered_s) >= group.total for group in (self.agents, self.frameworks)
        )

    def record_registration(self, group: PeerGroup) -> None:
        now_s = time.monotonic()
        group.connected += 1
        group.registered_s.append(now_s)
        if group.connected == group.total:
            group.all_connected_s = now_s

    def record_offer(self) -> None:
        # Ignore offers until a framework has re-registered, because they come from the old leader.
        if self.frameworks.registered_s:
            self.offers_s.append(time.monotonic())

    def first_offer_after(self, at_s: float) -> float | None:
        return next((each for each in self.offers_s if each >= at_s), None)


class Link:
    """The reconnection loop that keeps one peer registered with the current leader."""

    def __init__(
        self, world: FailoverWorld, peer: Agent | Framework, group: PeerGroup, backoff_s: float
    ) -> None:
        self._world = world
        self._peer = peer
        self._group = group
        timeouts = rpc.LINK_TIMEOUTS
        self._backoff = Backoff(backoff_s, timeouts.backoff_cap_s, world.rng.random)
        self._timeout = Patience(timeouts.connect_s, timeouts.agent_silence_s)
        self._attempts = itertools.count(1)
        self._closed: asyncio.Future[None] | None = None
        self._registered_s: float | None = None
        self._idle: dict[Address, Connection] = {}
        self.address: Address | None = None
        self.tls: ssl.SSLContext | None = None

    @property
    def registered(self) -> bool:
        return self._registered_s is not None

    async def run(self) -> None:
        """Connect to the leader and reconnect with backoff, until cancelled."""
        detector, stable_s = self._world.detector, rpc.LINK_TIMEOUTS.backoff_cap_s
        while True:
            address = self.address = await detector.leader()
            await self._serve(address)
            detector.failed(address)
            since_s, self._registered_s = self._registered_s, None
            if since_s is not None and time.monotonic() - since_s >= stable_s:
                self._backoff.reset()
            pause_s = ELECTION_TIMEOUT_S if address == self._world.killed else self._backoff.next()
            await rest(detector, address, pause_s, self._backoff)

    async def connect_ahead(self, address: Address) -> None:
        """Open an idle connection to the next leader, as `MasterChannels` does."""
        while True:
            connection = self._idle[address] = Connection(str(address), dedicated=True)
            try:
                transport = await self._connect(address, connection)
            except OSError:
                pass
            else:
                while not (connection.is_up or transport.is_closing()):  # noqa: ASYNC110
                    await asyncio.sleep(0.02)
            if connection.is_up:
                self._world.connected_ahead += 1
                return
            # Retry, because on a slow host the standby master drops handshakes that take too long.
            self._world.refused += 1
            await asyncio.sleep(rpc.LINK_TIMEOUTS.backoff_first_s)

    async def _serve(self, address: Address) -> None:
        self._world.attempts += 1
        peer, loop = self._peer, asyncio.get_running_loop()
        closed = self._closed = loop.create_future()
        connection = self._idle.pop(address, None)
        if connection is None or not connection.is_up:
            connection = Connection(str(address), dedicated=True)
            try:
                async with self._world.opening:
                    await self._connect(address, connection)
            except OSError:
                self._world.refused += 1
                return
        peer.attach(connection)
        peer.send(peer.first_message(instance=peer.name, attempt=next(self._attempts)))
        timer = loop.call_later(self._timeout.now_s, self._on_timeout, connection)
        await closed
        timer.cancel()

    async def _connect(self, address: Address, connection: Connection) -> asyncio.Transport:
        # Connect without waiting for the TCP handshake. This is safe on loopback, where a refused
        # connection fails immediately. If the server's listen queue is full, the first writes are
        # delayed.
        client = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        client.setblocking(False)
        client.connect_ex((address.host, address.port))
        if error := client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            client.close()
            raise OSError(error, os.strerror(error))
        protocol = connection if self.tls is None else TlsClient(self.tls, connection)
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_connection(lambda: protocol, sock=client)
        if transport.is_closing():
            raise ConnectionResetError
        return transport

    def _on_timeout(self, connection: Connection) -> None:
        if not self.registered:
            if connection.is_up:
                self._timeout.exhausted()
            self.abort()

    def abort(self) -> None:
        if self._peer.connection is not None:
            self._peer.connection.abort()

    def on_registered(self) -> None:
        self._timeout.answered()
        self._registered_s = time.monotonic()
        self._world.record_registration(self._group)

    def on_closed(self) -> None:
        if self.registered:
            self._group.connected -= 1
        assert self._closed is not None
        if not self._closed.done():
            self._closed.set_result(None)


async def follow_leader(
    detector: Detector, links: list[Link], on_leader: Callable[[], None]
) -> None:
    """Abort connections to former leaders, as the leader watch of a real peer does."""
    async for leader in detector.watch():
        if leader is None:
            continue
        on_leader()
        for link in links:
            if link.address is not None and link.address != leader:
                link.abort()
