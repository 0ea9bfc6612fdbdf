"""The built-in gRPC server: routing, authentication and shutdown."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from master.api.http2 import frames, limits, status
from master.api.http2.acceptor import Acceptor, listen
from master.api.http2.calls import CallStream, Client, Context, UnaryCall
from master.api.http2.connection import Connection, ConnectionListener
from master.api.http2.connection_set import ConnectionSet
from master.api.http2.flusher import Flusher
from master.api.http2.handlers import StreamAdapter, trailer_of
from master.api.http2.handshakes import Handshakes
from master.api.http2.stream import Receiver, Stream
from master.api.http2.tls import TlsLayer
from master.api.runtime.fair_queue import FairQueue
from master.api.stream_handler import Streams
from mesos_py.base.address import Address
from mesos_py.errors import MesosPyError
from mesos_py.model import job_credentials
from mesos_py.security import own_account
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm
from mesos_py.transport import json_calls
from mesos_py.v1 import agent_pb2, scheduler_pb2

_PEEK_BYTES: Final = 4096


class LinkRequest(NamedTuple):
    """The authenticated peer of a new scheduler or agent stream."""

    caller: Caller
    is_agent: bool


class FrontEnds(Protocol):
    """The pool of front-end processes to which the server can hand connections."""

    def take(self, accepted: socket.socket) -> bool:
        """Take over a connection, or return False to leave it to the server."""
        ...

    async def stop(self, grace_s: float) -> None: ...


class _Refuser:
    """The listener of a connection on which every call fails with the same error."""

    def __init__(self, server: Http2Server, error: MesosPyError) -> None:
        self.made, self.ended, self.lost = server.made, server.ended, server.lost
        self._error = error

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> None:
        stream.finish(trailer_of(self._error))


class Http2Server:
    """A minimal replacement for `grpc.aio.Server`, bound to one event loop.

    Register the operator service with its generated `add_*_to_server` function, and the scheduler
    and agent streams with `add_streams`.
    """

    def __init__(self, fair_queue: FairQueue, guard: Guard) -> None:
        self.guard = guard
        self._methods: dict[str, Any] = {}
        self._public_methods: dict[str, Any] = {}
        # The unauthenticated calls on each connection. Finished calls are removed lazily, when the
        # connection starts another unauthenticated call.
        self._public_calls: dict[Client, list[CallStream]] = {}
        self._stream_realms: dict[str, Realm] = {}
        self._wait_for_streams: Callable[[], Awaitable[Streams]] | None = None
        self.current_streams: Callable[[], Streams | None] = lambda: None
        self._flusher = Flusher()
        self.fair_queue = fair_queue
        self._acceptors: list[Acceptor] = []
        self._handshakes = Handshakes(fair_queue, guard.reject_handshake, self.report_backlog)
        self._connections = ConnectionSet()
        self._calls: set[asyncio.Task[None]] = set()
        self.front_ends: FrontEnds | None = None
        self._divert: Callable[[socket.socket], bool] = lambda _: False
        self._json_protocol: Callable[[], asyncio.Protocol] | None = None

    # --- grpc.aio.Server interface ---------------------------------------------------------------

    def bind(self, ip: str, port: int) -> int:
        """Bind a listening socket and return its port. Raises like `rpc.bind`."""
        bound = listen(ip, port)
        self._acceptors.append(Acceptor(bound, self.serve))
        return int(bound.getsockname()[1])

    def add_generic_rpc_handlers(self, handlers: object) -> None:
        """Do nothing; generated code also calls `add_registered_method_handlers`."""

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        for name, handler in handlers.items():
            self._methods[f"/{service}/{name}"] = handler

    def add_public_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        """Register methods that require no authentication and take one small request."""
        for name, handler in handlers.items():
            self._public_methods[f"/{service}/{name}"] = handler

    def add_streams(
        self, now: Callable[[], Streams | None], wait_for_streams: Callable[[], Awaitable[Streams]]
    ) -> None:
        """Register SchedulerService and AgentService.

        `now` returns the current term's handlers, if any.
        `wait_for_streams` waits for an imminent term.
        """
        self.current_streams, self._wait_for_streams = now, wait_for_streams
        for module, service, method, realm in (
            (scheduler_pb2, "SchedulerService", "Subscribe", Realm.FRAMEWORKS),
            (agent_pb2, "AgentService", "Connect", Realm.AGENTS),
        ):
            name = module.DESCRIPTOR.services_by_name[service].full_name
            self._stream_realms[f"/{name}/{method}"] = realm

    async def start(self) -> None:
        for acceptor in self._acceptors:
            acceptor.start()
        self._connections.start_keepalives()

    async def stop(self, grace_s: float) -> None:
        """Stop accepting calls, allow `grace_s` for active ones, then close all connections."""
        for acceptor in self._acceptors:
            await acceptor.close()
        self._handshakes.abort_all()
        closing = [self._connections.close(grace_s)]
        if self.front_ends is not None:
            closing.append(self.front_ends.stop(grace_s))
        await asyncio.gather(*closing)
        for call in self._calls:
            call.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)

    # --- New connections -------------------------------------------------------------------------

    @property
    def connection_count(self) -> int:
        """The number of connections in this process, including unfinished handshakes."""
        return len(self._connections) + len(self._handshakes.timeouts)

    def divert(self, take: Callable[[socket.socket], bool]) -> None:
        """Offer each new connection to `take` first, once the client has sent its first bytes."""
        self._divert = take
        for acceptor in self._acceptors:
            acceptor.wait_for_data()

    def add_json_calls(self, new_protocol: Callable[[], asyncio.Protocol]) -> None:
        """Pass the connections that announce JSON calls to `new_protocol`, after any handshake."""
        self._json_protocol = new_protocol
        for acceptor in self._acceptors:
            acceptor.wait_for_data()

    async def serve(self, accepted: socket.socket) -> None:
        """Serve a new connection, in a front end or in this process."""
        factory: Callable[[], asyncio.Protocol]
        if (refusal := self._refusal(accepted)) is not None:
            factory = partial(self._connection, _Refuser(self, refusal))
        elif self._divert(accepted):
            return
        elif self._json_protocol is not None and self._announces_json(accepted):
            factory = self._json_connection
        elif self.front_ends and self.front_ends.take(accepted):
            return
        else:
            factory = partial(self._connection, self)
        try:
            await asyncio.get_running_loop().connect_accepted_socket(factory, accepted)
        except OSError:
            accepted.close()  # The client has already disconnected.

    def _refusal(self, accepted: socket.socket) -> MesosPyError | None:
        """Return the error for all calls of a connection, if it comes from a stranger."""
        if not self.guard.is_owner_only:
            return None
        try:
            peer = accepted.getpeername()
        except OSError:
            return own_account.refusal()
        uid = own_account.client_uid(peer, accepted.getsockname())
        if not self.guard.is_stranger(uid):
            return None
        return self.guard.refuse_stranger(str(Address(*peer[:2])), uid)

    def _announces_json(self, accepted: socket.socket) -> bool:
        try:
            first = accepted.recv(_PEEK_BYTES, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except OSError:
            return False
        if self.guard.tls is None:
            return first.startswith(b"POST /json/")
        # A ClientHello lists its application protocols in clear text.
        return json_calls.PROTOCOL.encode() in first

    def _connection(self, listener: ConnectionListener) -> asyncio.Protocol:
        return self._secured(Connection(listener, self._flusher, self.fair_queue), "h2")

    def _json_connection(self) -> asyncio.Protocol:
        assert self._json_protocol is not None
        return self._secured(self._json_protocol(), json_calls.PROTOCOL)

    def _secured(self, inner: asyncio.Protocol, protocol: str) -> asyncio.Protocol:
        tls = self.guard.tls
        return inner if tls is None else TlsLayer(tls.context(protocol), inner, self._handshakes)

    def report_backlog(self) -> None:
        """Report a TLS handshake backlog, so that the master does not time out waiting peers."""
        if (streams := self.current_streams()) is not None:
            shell = streams.agents.shell
            shell.core.connections_waiting(shell.now())

    # --- Connection callbacks --------------------------------------------------------------------

    def made(self, connection: Connection) -> None:
        self._connections.add(connection)
        if connection.certificate is not None:
            connection.certificate = self.guard.read_ahead(connection.certificate)

    def ended(self) -> None:
        self._connections.stream_ended()

    def lost(self, connection: Connection) -> None:
        self._connections.remove(connection)
        self.forget(connection)

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> Receiver | None:
        if (timeout_s := frames.timeout_s(headers.get("grpc-timeout"))) is not None:
            stream.set_deadline(timeout_s)
        routed = self.route(stream, path, headers.get("authorization"))
        if not isinstance(routed, LinkRequest):
            return routed
        adapter = StreamAdapter(stream, self._flusher, self.guard, routed.caller)
        if (streams := self.current_streams()) is not None:
            adapter.begin(streams.agents if routed.is_agent else streams.schedulers)
        else:
            self.spawn(adapter.begin_when_leading(self.wait_for_streams, routed.is_agent))
        return adapter

    # --- Routing, also for the streams in front ends ---------------------------------------------

    def route(
        self, stream: CallStream, path: str, authorization: str | None
    ) -> UnaryCall | LinkRequest | None:
        """Authenticate a new stream and find its handler. On failure, end it and return None."""
        if path in self._public_methods:
            return self._public_call(stream, self._public_methods[path])
        realm, handler = self._stream_realms.get(path), self._methods.get(path)
        if realm is None and (handler is None or handler.request_streaming):
            stream.finish(frames.trailer(status.UNIMPLEMENTED, f"no such method: {path[:200]}"))
            return None
        peer, certificate = stream.connection.peer, stream.connection.certificate
        try:
            # Authenticate before any message is buffered or decompressed.
            caller = self.guard.caller(
                realm or Realm.OPERATOR,
                authorization,
                certificate,
                peer,
                for_jobs=path == job_credentials.GRPC_METHOD,
            )
        except MesosPyError as error:
            stream.finish(trailer_of(error))
            return None
        if realm is None:
            context = Context(peer, authorization, certificate)
            return UnaryCall(stream, handler, context, self.spawn)
        return LinkRequest(caller, realm is Realm.AGENTS)

    def forget(self, connection: Client) -> None:
        """Drop what `route` has recorded about a connection that has closed."""
        self._public_calls.pop(connection, None)

    async def wait_for_streams(self) -> Streams:
        """Return the leader's stream handlers, waiting if this master is about to lead.

        Raises NotLeader otherwise.
        """
        assert self._wait_for_streams is not None
        return await self._wait_for_streams()

    def _public_call(self, stream: CallStream, handler: Any) -> UnaryCall | None:
        connection = stream.connection
        others = [each for each in self._public_calls.get(connection, ()) if not each.done]
        if len(others) >= limits.MAX_PUBLIC_CALLS:
            text = f"the connection already has {len(others)} calls that need no login"
            stream.finish(frames.trailer(status.RESOURCE_EXHAUSTED, text))
            return None
        self._public_calls[connection] = [*others, stream]
        stream.max_message_bytes = limits.MAX_PUBLIC_MESSAGE_BYTES
        return UnaryCall(stream, handler, Context(connection.peer, None, None), self.spawn)

    def spawn(self, work: Any) -> asyncio.Task[None]:
        """Start an asyncio task that is cancelled when the server stops."""
        task: asyncio.Task[None] = asyncio.create_task(work)
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        return task
