"""A front-end process, which handles TLS and HTTP/2 on sockets that the master passes to it.

A front end does not authenticate or authorize callers. It reports each new stream to the scheduling
process. The stream's data stays undecoded until that process refuses the stream, or accepts it as a
single call or as a link (a long-lived scheduler or agent stream).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import socket
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from master.api.frontend import channel
from master.api.frontend.channel import Channel, Record
from master.api.frontend.child_calls import ChildCall
from master.api.frontend.child_links import ChildLinks
from master.api.frontend.sockets import Poller, SocketTransport
from master.api.http2 import frames
from master.api.http2.connection import Connection
from master.api.http2.connection_set import ConnectionSet
from master.api.http2.flusher import Flusher
from master.api.http2.handshakes import Handshakes
from master.api.http2.stream import Stream
from master.api.http2.tls import TlsLayer
from master.api.runtime import memory
from master.api.runtime.fair_queue import FairQueue
from mesos_py.base import gc_tuning, syscalls
from mesos_py.security.tls.contexts import Tls, TlsFiles
from mesos_py.telemetry import logs

log = logs.get("master.front")

POLLS_PER_BATCH: Final = 2
# After this many missed heartbeats, the front end stops answering peers, because the master is
# unresponsive.
MASTER_SILENT_BEATS: Final = 3


def run(channel_descriptor: int, sockets_descriptor: int) -> None:
    """Serve until the master stops this process or dies."""

    async def serve() -> int:
        server = ChildServer(
            socket.socket(fileno=channel_descriptor), socket.socket(fileno=sockets_descriptor)
        )
        gc_tuning.settle()
        upkeep = asyncio.create_task(memory.maintain())
        try:
            return await server.exit_status
        finally:
            upkeep.cancel()

    raise SystemExit(asyncio.run(serve()))


class _Client:
    """The event handler for one client connection. It also chooses the connection's `Poller`."""

    __slots__ = ("_number", "_server", "_transport", "calls", "has_link")

    def __init__(self, server: ChildServer, transport: SocketTransport) -> None:
        self._server = server
        self._transport = transport
        self._number = next(server.numbers)
        self.calls = 0
        self.has_link = False

    def made(self, connection: Connection) -> None:
        server = self._server
        server.connections.add(connection)
        server.master.send(channel.CONNECTED, self._number, connection.peer, connection.certificate)

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> None:
        if (timeout_s := frames.timeout_s(headers.get("grpc-timeout"))) is not None:
            stream.set_deadline(timeout_s)
        stream.postpone()
        server, number = self._server, next(self._server.numbers)
        server.postponed[number] = stream, self
        server.master.send(channel.OPENED, number, self._number, path, headers.get("authorization"))

    def ended(self) -> None:
        self._server.connections.stream_ended()

    def lost(self, connection: Connection) -> None:
        self._server.connections.remove(connection)
        self._server.master.send(channel.DISCONNECTED, self._number)

    def choose_poller(self) -> None:
        """Poll in batches if the connection has a scheduler or agent stream and no other call.

        Other connections are polled at once, because batching would delay every round trip of a
        handshake or an upload.
        """
        is_paced = self.has_link and not self.calls
        self._transport.move_to(self._server.paced if is_paced else self._server.prompt)


class ChildServer:
    """The state of a front-end process, and its handlers for messages from the master."""

    def __init__(self, records: socket.socket, sockets: socket.socket) -> None:
        self._loop = asyncio.get_running_loop()
        self._loop.set_exception_handler(self._failed)
        self.exit_status: asyncio.Future[int] = self._loop.create_future()
        self.master = Channel(records, self._handle, partial(self._exit, 0))
        self.numbers = itertools.count()
        self.connections = ConnectionSet()
        self.prompt, self.paced = Poller(), Poller()
        self.postponed: dict[int, tuple[Stream, _Client]] = {}
        self._sockets = sockets
        self._flusher, self._fair_queue = Flusher(), FairQueue()
        self._handshakes = Handshakes(
            self._fair_queue,
            partial(self.master.send, channel.HANDSHAKE_FAILED),
            partial(self.master.send, channel.HANDSHAKES_WAITING),
        )
        self._tls: ssl.SSLContext | None = None
        self._calls: dict[int, ChildCall] = {}
        self._links = ChildLinks(self.master, 0, 0, 0)
        self._closed_sockets = 0
        self._serving = self._overloaded = False
        self._stopping: asyncio.Task[None] | None = None
        self._handlers: dict[int, Callable[..., None]] = {
            channel.START: logs.setup,
            channel.CERTIFICATES: self._load_certificates,
            channel.ACCEPT: self._accept,
            channel.HEARTBEAT: self._send_status,
            channel.STOP: self._stop,
            channel.REFUSE: self._refuse,
            channel.BEGIN_CALL: self._begin_call,
            channel.RESPONSE: self._respond,
            channel.FINISH_CALL: self._finish_call,
            channel.BEGIN_TERM: self._begin_term,
            channel.BEGIN_LINK: self._begin_link,
            channel.OUTPUT: self._output,
            channel.NEXT_INPUT: self._next_input,
            channel.FINISH_LINK: self._finish_link,
            channel.END_TERM: self._end_term,
        }
        self._watch_master()

    def _handle(self, records: list[Record]) -> None:
        if not self._serving:
            self._serving = True
            for each in (self.prompt, self.paced):
                each.start()
            self.connections.start_keepalives()
        for kind, *arguments in records:
            self._handlers[kind](*arguments)

    # --- Life cycle ------------------------------------------------------------------------------

    def _watch_master(self) -> None:
        self._loop.call_later(channel.HEARTBEAT_S, self._watch_master)
        self.master.silent_beats += 1
        if self._serving and self.master.silent_beats > MASTER_SILENT_BEATS:
            self._serving = False
            for each in (self.prompt, self.paced):
                each.stop()
            self.connections.stop_keepalives()
            log.warning("front end paused until the master responds", pid=os.getpid())

    def _send_status(self) -> None:
        self._overloaded = self._fair_queue.overloaded
        self.master.send(channel.STATUS, self._closed_sockets, self._overloaded)

    def _stop(self, grace_s: float) -> None:
        self._handshakes.abort_all()
        self._stopping = asyncio.create_task(self.connections.close(grace_s))
        self._stopping.add_done_callback(lambda _: self._exit(0))

    def _failed(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Exit the process after an unhandled exception.

        Continuing could silently drop a message, which peers cannot recover from. Exiting only
        makes them reconnect.
        """
        loop.default_exception_handler(context)
        self._exit(1)

    def _exit(self, status: int) -> None:
        self.master.close()
        if not self.exit_status.done():
            self.exit_status.set_result(status)

    # --- Connections -----------------------------------------------------------------------------

    def _load_certificates(self, ca: bytes | None, cert: bytes, key: bytes, clients: int) -> None:
        """Load the certificates sent by the master, because the files may have changed since."""
        with contextlib.ExitStack() as stack:

            def in_memory(content: bytes) -> Path:
                descriptor = syscalls.memfd_create("pem")
                stack.callback(os.close, descriptor)
                os.write(descriptor, content)
                return Path(f"/proc/self/fd/{descriptor}")

            files = TlsFiles(in_memory(ca) if ca else None, in_memory(cert), in_memory(key))
            self._tls = Tls(files).server_context(ssl.VerifyMode(clients), "h2")

    def _accept(self) -> None:
        for descriptor in socket.recv_fds(self._sockets, 1, channel.MAX_SOCKETS)[1]:
            try:
                transport = SocketTransport(descriptor, self.prompt, self._socket_closed)
            except OSError:
                self._socket_closed()
                continue
            connection = Connection(_Client(self, transport), self._flusher, self._fair_queue)
            if self._tls is None:
                transport.start(connection)
            else:
                transport.start(TlsLayer(self._tls, connection, self._handshakes))

    def _socket_closed(self) -> None:
        self._closed_sockets += 1

    # --- Calls -----------------------------------------------------------------------------------

    def _refuse(self, number: int, trailer: bytes, answered: bool) -> None:
        stream, _ = self.postponed.pop(number)
        stream.answered = answered
        stream.finish(trailer)
        stream.resume(None)

    def _begin_call(self, number: int, max_message_bytes: int) -> None:
        stream, client = self.postponed.pop(number)
        call = self._calls[number] = ChildCall(number, stream, self.master)
        client.calls += 1
        client.choose_poller()
        stream.max_message_bytes = max_message_bytes
        if stream.done:
            self._call_closed(number, client)
        else:
            stream.on_close = partial(self._call_closed, number, client)
        stream.resume(call)

    def _respond(self, number: int, message: bytes) -> None:
        if (call := self._calls.get(number)) is not None:
            call.respond(message)

    def _finish_call(self, number: int, trailer: bytes | None, answered: bool) -> None:
        if (call := self._calls.get(number)) is not None:
            call.finish(trailer, answered)

    def _call_closed(self, number: int, client: _Client) -> None:
        del self._calls[number]
        client.calls -= 1
        self._loop.call_soon(client.choose_poller)
        self.master.send(channel.CALL_CLOSED, number)

    # --- Links -----------------------------------------------------------------------------------

    def _begin_term(self, term: int, max_items: int, max_bytes: int) -> None:
        self._links = ChildLinks(self.master, term, max_items, max_bytes)

    def _begin_link(self, number: int, link: int, is_agent: bool) -> None:
        stream, client = self.postponed.pop(number)
        client.has_link = True
        client.choose_poller()
        self._links.open(link, stream, is_agent)

    def _output(
        self, links: list[int], events: list[bytes | None], agent_tail: bytes, interval_s: float
    ) -> None:
        self._fair_queue.burst_s = interval_s
        self.paced.pause_s = interval_s / POLLS_PER_BATCH
        self._links.output(links, events, agent_tail)

    def _next_input(self) -> None:
        if self._overloaded != self._fair_queue.overloaded:
            self._send_status()
        self._links.next_input()

    def _finish_link(self, link: int, trailer: bytes) -> None:
        self._links.finish(link, trailer)

    def _end_term(self, trailer: bytes, drain: bool) -> None:
        self.paced.pause_s = 0.0
        self._links.end(trailer, drain)
