"""The built-in gRPC server: routing, authentication, keepalive and shutdown."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from master.api.http2 import frames, limits, status
from master.api.http2.acceptor import Acceptor, listen
from master.api.http2.calls import Context, UnaryCall
from master.api.http2.connection import CHECK_INTERVAL_S, Connection
from master.api.http2.flusher import Flusher
from master.api.http2.handlers import StreamAdapter, trailer_of
from master.api.http2.handshakes import Handshakes
from master.api.http2.stream import Receiver, Stream, StreamTransport
from master.api.http2.tls import TlsLayer
from master.api.runtime.fair_queue import FairQueue
from master.api.stream_handler import Streams
from mesos_py.errors import MesosPyError
from mesos_py.model import job_credentials
from mesos_py.security.guard import Guard, Realm
from mesos_py.v1 import agent_pb2, scheduler_pb2

# Keepalive checks are staggered over this number of connection groups.
_GROUPS: Final = 10


class Http2Server:
    """A minimal replacement for `grpc.aio.Server`, bound to one event loop.

    Register the operator service with its generated `add_*_to_server` function, and the scheduler
    and agent streams with `add_streams`.
    """

    def __init__(self, fair_queue: FairQueue, guard: Guard) -> None:
        self._guard = guard
        self._methods: dict[str, Any] = {}
        self._public_methods: dict[str, Any] = {}
        # Includes calls that have ended since their connection's last public call.
        self._public_calls: dict[StreamTransport, list[Stream]] = {}
        self._stream_realms: dict[str, Realm] = {}
        self._wait_for_streams: Callable[[], Awaitable[Streams]] | None = None
        self._current_streams: Callable[[], Streams | None] = lambda: None
        self._flusher = Flusher()
        self._fair_queue = fair_queue
        self._acceptors: list[Acceptor] = []
        self._handshakes = Handshakes(fair_queue, guard.reject_handshake, self._report_backlog)
        self._groups: list[dict[Connection, None]] = [{} for _ in range(_GROUPS)]
        self._numbers = itertools.count()
        self._keepalive_timer: asyncio.TimerHandle | None = None
        self._calls: set[asyncio.Task[None]] = set()
        # Set whenever a stream or a connection has ended.
        self._changed = asyncio.Event()

    # --- grpc.aio.Server interface ---------------------------------------------------------------

    def bind(self, ip: str, port: int) -> int:
        """Bind a listening socket and return its port. Raises like `rpc.bind`."""
        bound = listen(ip, port)
        self._acceptors.append(Acceptor(bound, self._connection))
        return int(bound.getsockname()[1])

    def add_generic_rpc_handlers(self, handlers: object) -> None:
        """Do nothing; generated code also calls `add_registered_method_handlers`."""

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        for name, handler in handlers.items():
            self._methods[f"/{service}/{name}"] = handler

    def add_public_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        """Register methods that need no login and take one small request."""
        for name, handler in handlers.items():
            self._public_methods[f"/{service}/{name}"] = handler

    def add_streams(
        self, now: Callable[[], Streams | None], wait_for_streams: Callable[[], Awaitable[Streams]]
    ) -> None:
        """Register SchedulerService and AgentService.

        `now` returns the current term's handlers, if any.
        `wait_for_streams` waits for an imminent term.
        """
        self._current_streams, self._wait_for_streams = now, wait_for_streams
        for module, service, method, realm in (
            (scheduler_pb2, "SchedulerService", "Subscribe", Realm.FRAMEWORKS),
            (agent_pb2, "AgentService", "Connect", Realm.AGENTS),
        ):
            name = module.DESCRIPTOR.services_by_name[service].full_name
            self._stream_realms[f"/{name}/{method}"] = realm

    async def start(self) -> None:
        for acceptor in self._acceptors:
            acceptor.start()
        self._check_keepalives(0)

    async def stop(self, grace_s: float) -> None:
        """Stop accepting calls, allow `grace_s` for active ones, then close all connections."""
        if self._keepalive_timer is not None:
            self._keepalive_timer.cancel()
        for acceptor in self._acceptors:
            await acceptor.close()
        self._handshakes.abort_all()
        for connection in self._connections():
            connection.go_away()
        await self._until(lambda: not any(c.streams for c in self._connections()), grace_s)
        for connection in self._connections():
            connection.close()
        # Abort peers that do not read their remaining output.
        await self._until(lambda: not self._connections(), grace_s)
        for connection in self._connections():
            connection.abort()
        await self._until(lambda: not self._connections(), grace_s)
        for call in self._calls:
            call.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)

    async def _until(self, condition: Callable[[], bool], within_s: float) -> None:
        """Wait up to `within_s` for `condition`, rechecking when a stream or connection ends."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()

    def _connections(self) -> list[Connection]:
        return [connection for group in self._groups for connection in group]

    def _connection(self) -> asyncio.Protocol:
        connection, tls = Connection(self, self._flusher, self._fair_queue), self._guard.tls
        if tls is None:
            return connection
        return TlsLayer(tls.context("h2"), connection, self._handshakes)

    def _report_backlog(self) -> None:
        if (streams := self._current_streams()) is not None:
            shell = streams.agents.shell
            shell.core.connections_waiting(shell.now())

    def _check_keepalives(self, group: int) -> None:
        loop = asyncio.get_running_loop()
        self._keepalive_timer = loop.call_later(
            CHECK_INTERVAL_S / _GROUPS, self._check_keepalives, (group + 1) % _GROUPS
        )
        for connection in list(self._groups[group]):
            connection.check_keepalive()

    # --- Connection callbacks --------------------------------------------------------------------

    def made(self, connection: Connection) -> None:
        self._groups[next(self._numbers) % _GROUPS][connection] = None
        if connection.certificate is not None:
            connection.certificate = self._guard.read_ahead(connection.certificate)

    def ended(self) -> None:
        self._changed.set()

    def lost(self, connection: Connection) -> None:
        self._changed.set()
        self._public_calls.pop(connection, None)
        for group in self._groups:
            group.pop(connection, None)

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> Receiver | None:
        if (timeout_s := frames.timeout_s(headers.get("grpc-timeout"))) is not None:
            stream.set_deadline(timeout_s)
        if path in self._public_methods:
            return self._public_call(stream, self._public_methods[path])
        realm, handler = self._stream_realms.get(path), self._methods.get(path)
        if realm is None and (handler is None or handler.request_streaming):
            stream.finish(frames.trailer(status.UNIMPLEMENTED, f"no such method: {path[:200]}"))
            return None
        peer, certificate = stream.connection.peer, stream.connection.certificate
        authorization = headers.get("authorization")
        try:
            # Authenticate before any message is buffered or decompressed.
            caller = self._guard.caller(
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
            return UnaryCall(stream, handler, context, self._spawn)
        adapter = StreamAdapter(stream, self._flusher, self._guard, caller)
        streams, agent = self._current_streams(), realm is Realm.AGENTS
        if streams is not None:
            adapter.begin(streams.agents if agent else streams.schedulers)
        else:
            assert self._wait_for_streams is not None
            self._spawn(adapter.begin_when_leading(self._wait_for_streams, agent))
        return adapter

    def _public_call(self, stream: Stream, handler: Any) -> Receiver | None:
        connection = stream.connection
        others = [each for each in self._public_calls.get(connection, ()) if not each.done]
        if len(others) >= limits.MAX_PUBLIC_CALLS:
            text = f"the connection already has {len(others)} calls that need no login"
            stream.finish(frames.trailer(status.RESOURCE_EXHAUSTED, text))
            return None
        self._public_calls[connection] = [*others, stream]
        stream.max_message_bytes = limits.MAX_PUBLIC_MESSAGE_BYTES
        return UnaryCall(stream, handler, Context(connection.peer, None, None), self._spawn)

    def _spawn(self, work: Any) -> asyncio.Task[None]:
        task: asyncio.Task[None] = asyncio.create_task(work)
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        return task
