"""Open connections through the master's port, for a client that cannot reach the agents."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final, NamedTuple, TypeVar

from mesos_py.config import fields
from mesos_py.errors import MasterUnreachable, Unavailable
from mesos_py.model.streams import MAX_RELAY_REPLY_BYTES, RELAY_READY
from mesos_py.operator import OperatorClient
from mesos_py.streams.sockets import dial, reason_of
from mesos_py.v1.transfer_pb2 import RelayRequest
from mesos_py.v1.types_pb2 import Task

T = TypeVar("T")

VARIABLE: Final = "MESOS_PY_RELAY"
# A firewall usually drops packets silently, so the first direct attempt gets only this long.
DIRECT_S: Final = 0.3


def relay_mode() -> str:
    """Return whether to use the relay: "auto", "always" or "never". Raises InvalidValue."""
    return fields.choice(VARIABLE, os.environ.get(VARIABLE) or "auto", "auto", "always", "never")


def request_for(task: Task) -> RelayRequest:
    """Return the request for a connection to the HTTP API of a task's agent."""
    return RelayRequest(framework_id=task.framework_id.value, task_id=task.task_id.value)


class Relay:
    """A client of the relay, for use on one event loop.

    Attributes:
        is_needed: Whether the latest connection went through the relay, or None before the first.
    """

    def __init__(self, master: OperatorClient) -> None:
        self.master = master
        self.mode = relay_mode()
        self.is_needed: bool | None = None
        self._turn = asyncio.Lock()

    async def ask(self, call: Callable[[], T]) -> T:
        """Run a blocking function that uses `master`, which is not thread-safe."""
        loop = asyncio.get_running_loop()
        result: Future[T] = Future()

        def work() -> None:
            try:
                result.set_result(call())
            except Exception as error:
                if isinstance(error, MasterUnreachable):
                    # A new channel has neither the dead connection nor the backoff of the old one.
                    self.master.close()
                result.set_exception(error)
            finally:
                with contextlib.suppress(RuntimeError):  # The loop has ended.
                    loop.call_soon_threadsafe(self._turn.release)

        await self._turn.acquire()
        result.set_running_or_notify_cancel()
        # Unlike the loop's executor, a daemon thread does not delay the exit during an outage.
        threading.Thread(target=work, name="relay", daemon=True).start()
        return await asyncio.wrap_future(result)

    async def open(self, request: RelayRequest) -> socket.socket:
        """Return a socket that leads to the request's destination. Raises MesosPyError."""
        leader, preamble = await self.ask(lambda: self.master.relay_ticket(request))
        with contextlib.ExitStack() as stack:
            try:
                async with asyncio.timeout(self.master.timeout_s):
                    connection = stack.enter_context(
                        await dial(*leader, check_owner=not self.master.identity.uses_tls)
                    )
                    await asyncio.get_running_loop().sock_sendall(connection, preamble)
                    reply = await _read_reply(connection)
            except OSError as error:
                raise Unavailable(f"the relay at {leader} failed: {reason_of(error)}") from None
            if reply != RELAY_READY:
                text = reply.decode(errors="replace").strip()
                if not (text and text.isprintable()):
                    text = f"{leader} did not answer as a relay; a proxy must pass TCP through"
                raise Unavailable(text)
            stack.pop_all()
        return connection


class Detour(NamedTuple):
    """The relay, and the request that makes it connect to the same server as the direct route."""

    relay: Relay
    request: RelayRequest


async def _read_reply(connection: socket.socket) -> bytes:
    # Read one byte first, because the destination's data may follow an empty line.
    loop = asyncio.get_running_loop()
    first = await loop.sock_recv(connection, len(RELAY_READY))
    if first == RELAY_READY:
        return first
    return first + await loop.sock_recv(connection, MAX_RELAY_REPLY_BYTES)
