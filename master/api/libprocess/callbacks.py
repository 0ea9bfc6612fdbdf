"""The connections that the master opens to v0 drivers, and the rule for where they may go."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from google.protobuf.message import Message

from master.api.libprocess import translation
from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.http import keepalive
from mesos_py.http.libprocess.framing import Pid

type Network = ipaddress.IPv4Network
FLAG: Final = "--v0-callback-networks"
TIMEOUT_S: Final = 5.0
# Limits on connections that do not belong to a session yet.
MAX_PENDING: Final = 512
MAX_PENDING_PER_SOURCE: Final = 64


def parse_networks(items: Iterable[str]) -> tuple[Network, ...]:
    """Parse addresses and CIDR networks. Raises InvalidValue."""
    networks = []
    for item in items:
        try:
            networks.append(ipaddress.IPv4Network(item))
        except ValueError:
            raise InvalidValue(FLAG, item, "must be an IPv4 network such as 10.0.0.0/8") from None
    return tuple(networks)


def callback_address(pid: Pid, source_ip: str, allowed: Iterable[Network]) -> Address:
    """Return the PID's address if it is in an allowed network, or else its port at the source."""
    ip = ipaddress.IPv4Address(pid.address.host)
    if any(ip in network for network in allowed):
        return pid.address
    return Address(source_ip, pid.address.port)


class Peer(NamedTuple):
    """A driver's actor, and how to reach it."""

    pid: Pid
    source_ip: str
    address: Address
    # The PID by which the driver knows this master. It ignores messages from any other.
    master_pid: str

    def encode(self, message: Message) -> bytes:
        return translation.encode(self.master_pid, self.pid, message)


@dataclass(slots=True)
class Connection:
    """An open connection to a driver."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def wait_for_eof(self) -> None:
        """Discard the driver's responses until it disconnects."""
        with contextlib.suppress(OSError):
            while await self.reader.read(65536):
                pass

    async def finish(self) -> None:
        """Let the driver read what was written. Closing at once could reset the connection."""
        with contextlib.suppress(OSError):
            async with asyncio.timeout(TIMEOUT_S):
                self.writer.write_eof()
                await self.wait_for_eof()

    def abort(self) -> None:
        self.writer.transport.abort()


class Dialer:
    """A factory of connections to drivers, which bounds how many are pending."""

    def __init__(self, silence_s: float) -> None:
        self._silence_s = silence_s
        self._pending: Counter[str] = Counter()

    async def connect(self, peer: Peer) -> Connection:
        """Open a connection for a session. Raises Unavailable."""
        with self._slot(peer):
            return await self._open(peer)

    async def send(self, peer: Peer, message: Message) -> None:
        """Deliver one message on a connection of its own. Raises Unavailable."""
        with self._slot(peer):
            connection = await self._open(peer)
            try:
                connection.writer.write(peer.encode(message))
                await connection.finish()
            finally:
                connection.abort()

    @contextlib.contextmanager
    def _slot(self, peer: Peer) -> Iterator[None]:
        pending, ip = self._pending, peer.source_ip
        if pending[ip] >= MAX_PENDING_PER_SOURCE or pending.total() >= MAX_PENDING:
            raise Unavailable(
                f"too many connections to drivers are pending; the limits are {MAX_PENDING} in "
                f"total and {MAX_PENDING_PER_SOURCE} per address"
            )
        pending[ip] += 1
        try:
            yield
        finally:
            pending[ip] -= 1
            if not pending[ip]:
                del pending[ip]

    async def _open(self, peer: Peer) -> Connection:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                reader, writer = await asyncio.open_connection(*peer.address)
        except OSError as error:
            why = os.strerror(error.errno) if error.errno else "timed out"
            text = f"cannot connect back to the driver at {peer.address}: {why}"
            if peer.address != peer.pid.address:
                text += (
                    f". It advertises {peer.pid.address}, which is not where its request came "
                    f"from; set LIBPROCESS_IP for the driver, or add that address to {FLAG}"
                )
            raise Unavailable(text) from None
        if self._silence_s and not writer.is_closing():
            keepalive.bound(writer.get_extra_info("socket"), self._silence_s)
        return Connection(reader, writer)
