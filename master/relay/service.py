"""Issue relay tickets, and connect the clients that present them.

A client asks for a ticket over gRPC, where it is authenticated. It then sends the ticket as the
first bytes of a new connection to the same port. The master connects to the ticket's destination,
and hands both sockets to the relay process, so that no stream passes through the scheduling loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from master.core.state.cluster import Cluster
from master.relay import access
from master.relay.child import Child
from mesos_py.base.address import Address
from mesos_py.errors import Unavailable
from mesos_py.model.streams import MAX_RELAY_REPLY_BYTES, RELAY_READY
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.streams.keepalive import keep_alive
from mesos_py.streams.sockets import dial, reason_of
from mesos_py.v1.transfer_pb2 import RelayRequest, RelayTicket

TICKET_S: Final = 30.0
CONNECT_S: Final = 4.0
# Neither TLS nor HTTP/2 starts like this.
_MAGIC: Final = b"RELAY "
_PREAMBLE_BYTES: Final = len(_MAGIC) + 32
_NO_USER: Final = 2**32 - 2


@dataclass(eq=False)
class _Stream:
    addresses: Sequence[Address]
    # Whether the addresses are an agent's. A task's port may belong to any account.
    is_to_agent: bool
    # Closing this stack ends the stream, at whatever stage it is.
    resources: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)


class RelayService:
    """The relay of one master. A ticket counts against its user's `limit` like an open stream."""

    def __init__(
        self, guard: Guard, limit: int, serve_http: Callable[[socket.socket], Awaitable[None]]
    ) -> None:
        self._limit = limit
        self._guard = guard
        self._serve_http = serve_http
        self._streams: set[_Stream] = set()
        self._tickets: dict[bytes, _Stream] = {}
        self._counts: Counter[str] = Counter()
        self._connecting: set[asyncio.Task[None]] = set()
        self._child: Child | None = None

    def issue(self, c: Cluster, request: RelayRequest, caller: Caller) -> RelayTicket:
        """Authorize a connection and return its single-use ticket. Raises MesosPyError."""
        stream = _Stream(access.authorize(c, request, caller), is_to_agent=not request.port)
        user = str(caller) if caller.principal else f"host {caller.peer.rpartition(':')[0]}"
        if self._counts[user] >= self._limit:
            raise Unavailable(f"{user} already has {self._limit} relayed streams (--relay-streams)")
        if request.agent_id:
            caller.record("relay", agent=request.agent_id)
        else:
            caller.record(
                "relay", framework=request.framework_id, task=request.task_id, port=request.port
            )
        preamble, on_end = _MAGIC + secrets.token_hex(16).encode(), stream.resources.callback
        self._counts[user] += 1
        self._streams.add(stream)
        self._tickets[preamble] = stream
        on_end(self._forget, stream, preamble, user)
        on_end(asyncio.get_running_loop().call_later(TICKET_S, self._expire, preamble).cancel)
        on_end(self._guard.track(caller, lambda _: stream.resources.close(), caller.recheck))
        return RelayTicket(preamble=preamble)

    def take(self, accepted: socket.socket) -> bool:
        """Take over a new connection if it starts with a ticket."""
        try:
            if accepted.recv(len(_MAGIC), socket.MSG_PEEK | socket.MSG_DONTWAIT) != _MAGIC:
                return False
            peer = str(Address(*accepted.getpeername()[:2]))
            accepted.setblocking(False)
            stream = self._tickets.pop(accepted.recv(_PREAMBLE_BYTES), None)
        except OSError:
            return False
        if stream is None:
            self._guard.reject(peer, reason := "the relay ticket is unknown, used or expired")
            _refuse(accepted, reason)
            return True
        task = asyncio.create_task(self._connect(stream, accepted))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)
        task.add_done_callback(lambda _: accepted.close())
        stream.resources.callback(task.cancel)
        return True

    async def close(self) -> None:
        """End all streams and the relay process."""
        for stream in list(self._streams):
            stream.resources.close()
        await asyncio.gather(*self._connecting, return_exceptions=True)
        if self._child is not None:
            self._child.close()

    async def _connect(self, stream: _Stream, client: socket.socket) -> None:
        try:
            if stream.addresses:
                await self._hand_over(stream, client)
                return
            # The HTTP server has its own limits and logins, and sees the client's real address.
            client.send(RELAY_READY)
            await self._serve_http(client.dup())
        except Unavailable as error:
            _refuse(client, error.message)
        except OSError as error:
            _refuse(client, f"the relay failed: {reason_of(error)}")
        stream.resources.close()

    async def _hand_over(self, stream: _Stream, client: socket.socket) -> None:
        check_owner = stream.is_to_agent and self._guard.tls is None
        with await _dial_any(stream.addresses, check_owner) as server:
            # An agent on this host identifies callers by the owners of their sockets, so the
            # connection may stay ours only if the client is known to have our account.
            if not self._guard.is_owner_only:
                with contextlib.suppress(OSError):
                    os.fchown(server.fileno(), _NO_USER, -1)
            keep_alive(client)
            if self._child is None or self._child.has_ended:
                self._child = Child(requires_tls=self._guard.tls is not None)
            stream.resources.callback(self._child.add(client, server, stream.resources.close))

    def _expire(self, preamble: bytes) -> None:
        if (stream := self._tickets.get(preamble)) is not None:
            stream.resources.close()

    def _forget(self, stream: _Stream, preamble: bytes, user: str) -> None:
        self._streams.remove(stream)
        self._tickets.pop(preamble, None)
        self._counts -= Counter([user])


async def _dial_any(addresses: Sequence[Address], check_owner: bool) -> socket.socket:
    failures = []
    for address in addresses:
        try:
            async with asyncio.timeout(CONNECT_S):
                return await dial(address.host, address.port, check_owner=check_owner)
        except OSError as error:
            failures.append(f"the master cannot connect to {address}: {reason_of(error)}")
    raise Unavailable(failures[0])


def _refuse(client: socket.socket, reason: str) -> None:
    with client, contextlib.suppress(OSError):
        client.send(f"{reason}\n".encode()[:MAX_RELAY_REPLY_BYTES])
