"""The HTTP server of the daemons: routing, limits and error responses.

Idle connections have no timeout, because Mesos clients do not expect them to be closed. At the
connection limit, the longest-idle connection is evicted.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, cast

from aiohttp import HttpVersion11, web
from aiohttp.http_exceptions import HttpProcessingError

from mesos_py.base.local_hosts import listen_addresses
from mesos_py.errors import InvalidValue, MesosPyError, PortInUse
from mesos_py.http import access as http_access
from mesos_py.http import keepalive
from mesos_py.http.access import Access
from mesos_py.http.bodies import SERVER_OPTIONS, read_body
from mesos_py.http.error_responses import HttpRefusal, status_of
from mesos_py.http.libprocess.receiver import Handler, IsTrusted, Receiver
from mesos_py.http.media import RECORDIO
from mesos_py.security import own_account
from mesos_py.security.guard import Guard, Realm, transport_uid
from mesos_py.security.tls.listener import TlsListener
from mesos_py.security.tls.server import ServerTls
from mesos_py.telemetry import logs

log = logs.get("http")

type Answer = Callable[[web.Request], Awaitable[web.StreamResponse]]
type Refuse = Callable[[MesosPyError], web.Response]

# aiohttp requires an idle timeout, so use one that never expires in practice.
_NEVER_S: Final = 10 * 365 * 86400.0
_SHUTDOWN_S: Final = 0.2
_BACKLOG: Final = 1024
_BUSY: Final = (
    b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\n"
    b"Content-Length: 21\r\nConnection: close\r\n\r\ntoo many connections\n"
)


@dataclass(frozen=True, slots=True)
class Limits:
    """Size, connection and time limits of the HTTP server."""

    body_bytes: int = 32 * 1024 * 1024
    # Applies to each header and to the request line.
    header_bytes: int = 16 * 1024
    connections: int = 10_000
    # Timeout for receiving the request body.
    body_s: float = 60.0
    # TCP-level timeout for unresponsive peers. 0 uses the kernel defaults.
    silence_s: float = 0.0


class Route(NamedTuple):
    answer: Answer
    exact: bool
    access: Access
    refuse: Refuse | None = None


class Routes:
    """A routing table that selects the handler with the longest matching path prefix."""

    def __init__(self, process: str = "") -> None:
        """Create a table whose routes are also served under `/<process>`, such as /master."""
        self.process = process
        self._handlers: dict[tuple[str, ...], Route] = {}

    def add(
        self,
        path: str,
        answer: Answer,
        *,
        exact: bool = False,
        access: Access | None = None,
        refuse: Refuse | None = None,
    ) -> None:
        """Register a handler for `path` and, unless `exact`, for the paths below it.

        Without `access`, the route requires authentication and the get_endpoints permission.
        `refuse` formats the route's errors, which are plain text by default.
        """
        access = access or http_access.endpoint(path, Realm.OPERATOR)
        self._handlers[_parts(path)] = Route(answer, exact, access, refuse)

    def paths(self) -> list[str]:
        """Return all registered paths, sorted."""
        return sorted("/" + "/".join(parts) for parts in self._handlers)

    def find(self, path: str) -> Answer | None:
        route = self.match(path)
        return None if route is None else route.answer

    def match(self, path: str) -> Route | None:
        parts = _parts(path)
        if parts and parts[0] == self.process and len(parts) > 1:
            parts = parts[1:]
        for end in range(len(parts), -1, -1):
            found = self._handlers.get(parts[:end])
            if found is not None:
                return found if not found.exact or end == len(parts) else None
        return None


def _parts(path: str) -> tuple[str, ...]:
    return tuple(part for part in path.split("/") if part)


class HttpServer:
    """An aiohttp server for a `Routes` table. Use it from one event loop only."""

    def __init__(
        self, routes: Routes, limits: Limits | None = None, guard: Guard | None = None
    ) -> None:
        self._routes = routes
        self.guard = guard if guard is not None else Guard()
        self._limits = limits if limits is not None else Limits()
        # `_idle` is ordered with the longest-idle connection first.
        self._busy: set[web.RequestHandler] = set()
        self._idle: OrderedDict[web.RequestHandler, None] = OrderedDict()
        self._runner: web.AppRunner | None = None
        self._listening: list[asyncio.Server | TlsListener] = []
        self._messages: Receiver | None = None
        self.port = 0
        # Metrics: responses by status, internal errors, and connections evicted or rejected at the
        # connection limit.
        self.answered: dict[int, int] = {}
        self.failures = self.crowded_out = 0
        # Number of malformed requests.
        self.unreadable = 0

    @property
    def connections(self) -> int:
        """The number of open connections."""
        server = self._runner.server if self._runner is not None else None
        return len(server.connections) if server is not None else 0

    def receive_messages(
        self, handler: Handler, is_trusted: IsTrusted | None = None, *, from_anyone: bool = False
    ) -> None:
        """Pass v0 (libprocess) messages to `handler`, which must do its own authentication.

        Senders that `is_trusted` rejects may send only small messages. `from_anyone` skips the
        check of the sender's account, for a handler that acts on no message.
        """
        limits = self._limits
        self._messages = Receiver(
            self._routes.process,
            handler,
            self.answered,
            header_bytes=limits.header_bytes,
            body_bytes=limits.body_bytes,
            body_s=limits.body_s,
            is_trusted=is_trusted,
            admits=lambda transport: from_anyone or self._admits(transport),
        )

    def _admits(self, transport: asyncio.BaseTransport) -> bool:
        guard = self.guard
        return not (guard.is_owner_only and guard.is_stranger(transport_uid(transport)))

    async def start(self, ip: str, port: int, flag: str = "http-port") -> int:
        """Start listening and return the port. Port 0 picks a free one. Raises PortInUse."""
        await self.prepare()
        self.port = await self.add_port(ip, port, flag)
        return self.port

    async def prepare(self) -> None:
        """Get ready to serve connections, without listening."""
        limits = self._limits
        app = web.Application(client_max_size=limits.body_bytes)
        # Exact routes match faster than the catch-all pattern.
        for path in [*self._routes.paths(), "/{path:.*}"]:
            app.router.add_route("*", path, self._serve, expect_handler=_handle_expect)
        app.on_response_prepare.append(_strip_headers)
        runner = self._runner = web.AppRunner(
            app,
            access_log=None,
            logger=_AiohttpLogger(self),
            handle_signals=False,
            shutdown_timeout=_SHUTDOWN_S,
            # Cancel the handler when its client disconnects.
            handler_cancellation=True,
            keepalive_timeout=_NEVER_S,
            max_line_size=limits.header_bytes,
            max_field_size=limits.header_bytes,
            **SERVER_OPTIONS,
        )
        await runner.setup()

    async def add_port(self, ip: str, port: int, flag: str, tls: ServerTls | None = None) -> int:
        """Listen on a further port, optionally with another certificate. Raises PortInUse."""
        try:
            for address in listen_addresses(ip):
                port = await self._listen(address, port, tls)
        except OSError as error:
            await self.close()
            reason = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
            text = f"{flag}: {ip}:{port} cannot be bound: {reason}"
            raise PortInUse(text, ip=ip, port=port) from None
        return port

    async def _listen(self, address: str, port: int, tls: ServerTls | None) -> int:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        listening = socket.create_server((address, port), family=family, backlog=_BACKLOG)
        # Accepted sockets inherit this. asyncio skips sockets created with protocol 0.
        listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._limits.silence_s:
            keepalive.bound(listening, self._limits.silence_s)
        if self.guard.tls is not None:
            self._listening.append(TlsListener(listening, self.new_protocol, self.guard, tls))
        else:
            loop = asyncio.get_running_loop()
            self._listening.append(await loop.create_server(self.new_protocol, sock=listening))
        return int(listening.getsockname()[1])

    async def close(self) -> None:
        """Stop listening and close all connections. Idempotent."""
        while self._listening:
            self._listening.pop().close()
        if self._runner is not None:
            runner, self._runner = self._runner, None
            await runner.cleanup()
        if self._messages is not None:
            await self._messages.close()

    # ---- Connections ---------------------------------------------------------------

    async def adopt(self, connection: socket.socket) -> None:
        """Serve a connection that was accepted on another port. Raises OSError."""
        tls = self.guard.tls.context("http/1.1") if self.guard.tls is not None else None
        await asyncio.get_running_loop().connect_accepted_socket(
            self.new_protocol, connection, ssl=tls
        )

    def new_protocol(self) -> asyncio.Protocol:
        """Return the protocol for a new connection, which refuses it if the server is full."""
        server = self._runner.server if self._runner is not None else None
        if server is None:
            return _RejectConnection()
        connections = server.connections
        if len(connections) < self._limits.connections or self._evict_idle(connections):
            return server() if self._messages is None else self._messages.wrap(server())
        self.crowded_out += 1
        return _RejectConnection()

    def _evict_idle(self, connections: list[web.RequestHandler]) -> bool:
        """Close the longest-idle connection. Return False if all connections are busy."""
        open_connections = set(connections)
        while self._idle:
            oldest, _ = self._idle.popitem(last=False)
            if oldest in open_connections:
                break
        else:
            unused = (each for each in connections if each not in self._busy)
            found = next(unused, None)
            if found is None:
                return False
            oldest = found
        self.crowded_out += 1
        oldest.force_close()
        if oldest.transport is not None:
            oldest.transport.abort()
        return True

    def _mark_idle(self, connection: web.RequestHandler) -> None:
        self._idle[connection] = None
        if len(self._idle) > self._limits.connections:
            # There is no callback for connections closed by the client, so prune them here.
            still_open = [each for each in self._idle if each.transport is not None]
            self._idle = OrderedDict.fromkeys(still_open)

    # ---- Requests ------------------------------------------------------------------

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        connection = request.protocol
        self._idle.pop(connection, None)
        self._busy.add(connection)
        try:
            response = await self._dispatch(request)
        finally:
            self._busy.discard(connection)
            if connection.transport is not None:
                self._mark_idle(connection)
        self.answered[response.status] = self.answered.get(response.status, 0) + 1
        return response

    async def _dispatch(self, request: web.Request) -> web.StreamResponse:
        route = self._routes.match(request.rel_url.path)
        if route is None:
            if request.transport is not None and not self._admits(request.transport):
                return refusal(own_account.refusal())
            return refusal(HttpRefusal(404, f"path: {request.rel_url.path[:200]!r}: not found"))
        try:
            caller = http_access.admit(self.guard, request, route.access)
            # Streams and downloads can be long, so abort the request if the caller's credentials or
            # permissions are revoked.
            untrack = self.guard.track(caller, lambda _: _abort(request), caller.recheck)
            try:
                return await route.answer(request)
            finally:
                untrack()
        except MesosPyError as error:
            return (route.refuse or refusal)(error)
        except web.HTTPException as error:
            return text(error.status, f"{error.reason}\n")
        except ConnectionError:
            raise
        except Exception:
            # Respond with 503, because a retry may not hit the same bug.
            self.failures += 1
            log.exception("request failed", method=request.method, path=request.path)
            return text(503, "internal error; see the log\n")

    async def body(self, request: web.Request, limit: int | None = None) -> bytes:
        """Read the request body, up to `limit` bytes if that is below the server's limit.

        Raises TooLarge, InvalidValue for a malformed body, or HttpRefusal if reading times out.
        """
        limit = min(limit or self._limits.body_bytes, self._limits.body_bytes)
        try:
            if request.content.is_eof():
                # Already buffered, so no timeout is needed.
                return await read_body(request, limit)
            async with asyncio.timeout(self._limits.body_s):
                return await read_body(request, limit)
        except TimeoutError:
            raise HttpRefusal(408, f"body: not received within {self._limits.body_s:g} s") from None
        except InvalidValue as error:
            # Count only Content-Encoding errors here. Framing errors are counted when aiohttp
            # reports them.
            self.unreadable += error.field == "Content-Encoding"
            raise


def _abort(request: web.Request) -> None:
    if request.transport is not None:
        request.transport.abort()


class _AiohttpLogger:
    """A logger for aiohttp that reports malformed requests without a traceback."""

    def __init__(self, server: HttpServer) -> None:
        self._server = server

    def debug(self, text: str, *_: object, exc_info: object = None, **__: object) -> None:
        """Discard debug records, except those for HTTP parse errors."""
        if isinstance(exc_info, HttpProcessingError):
            self.exception(text, exc_info=exc_info)

    def exception(self, text: str, *_: object, exc_info: object = None, **__: object) -> None:
        """Log a request error, ignoring ordinary disconnects."""
        if isinstance(exc_info, (HttpProcessingError, web.RequestPayloadError)):
            self._server.unreadable += 1
            log.info("malformed request", error=exc_info)
        elif not isinstance(exc_info, ConnectionError):
            log.error("connection failed", doing=text, error=exc_info)


class _RejectConnection(asyncio.Protocol):
    """A protocol that responds with 503 and closes, for connections over the limit."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # The master's own TLS transport does not inherit from asyncio's.
        cast(asyncio.Transport, transport).write(_BUSY)
        transport.close()


# --- Responses -----------------------------------------------------------------------------------


async def _handle_expect(request: web.Request) -> web.StreamResponse | None:
    """Handle an Expect header. Return an error response, or None to continue."""
    expected = request.headers["Expect"]
    if request.version < HttpVersion11:
        return None
    if expected.lower() != "100-continue":
        return text(417, f"Expect: {expected[:100]!r}: must be 100-continue\n")
    is_stream = request.headers.get("Content-Type") == RECORDIO
    if (request.content_length or 0) > request.client_max_size and not is_stream:
        return None  # The handler rejects an oversized body, so do not ask for it.
    await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
    # The interim response does not count as output of the final one.
    request.writer.output_size = 0
    return None


async def _strip_headers(_: web.Request, response: web.StreamResponse) -> None:
    """Remove the Server header, and the Content-Type of empty responses."""
    response.headers.pop("Server", None)
    if isinstance(response, web.Response) and not response.body:
        response.headers.pop("Content-Type", None)


def empty(status: int) -> web.Response:
    """Build a response without a body."""
    return web.Response(status=status)


def text(status: int, message: str, headers: dict[str, str] | None = None) -> web.Response:
    """Build a plain-text response."""
    return web.Response(status=status, text=message, headers=headers)


def as_json(content: Any) -> web.Response:
    """Build a compact JSON response."""
    body = json.dumps(content, separators=(",", ":")).encode()
    return web.Response(body=body, headers={"Content-Type": "application/json"})


def refusal(error: MesosPyError) -> web.Response:
    """Convert an exception to an HTTP response."""
    headers = error.headers if isinstance(error, HttpRefusal) else None
    if status_of(error) < 400:
        return web.Response(status=status_of(error), headers=headers)
    return text(status_of(error), f"{error.message}\n", headers)


__all__ = ["Answer", "HttpServer", "Limits", "Routes", "as_json", "empty", "refusal", "text"]
