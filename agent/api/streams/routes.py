"""Authorize and count the streams to tasks.

A request without the WebSocket upgrade only checks that the stream can be opened.
"""

from __future__ import annotations

import contextlib
import socket
from collections import Counter
from collections.abc import Iterator
from typing import Final

from aiohttp import web

from agent.api.access.calls import PORT_ACTIONS, TERMINAL_ACTIONS, authorize_stream
from agent.api.streams.ports import Ports
from agent.api.streams.terminals import Terminals
from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor
from mesos_py.base.syscalls import TCP_NOTSENT_LOWAT
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, Refused, Unavailable
from mesos_py.http import access
from mesos_py.http.error_responses import not_allowed
from mesos_py.http.server import Routes, empty
from mesos_py.model.streams import MAX_MESSAGE_BYTES, PORT_PATH, TERMINAL_PATH
from mesos_py.security.authorization.actions import Action
from mesos_py.streams import tunnel
from mesos_py.streams.keepalive import keep_alive

# The most streams of each kind to the tasks of one Unix user.
LIMITS: Final = {TERMINAL_PATH: 32, PORT_PATH: 512}
# Pings free the place of a terminal's client that has vanished.
_PING_S: Final = 60.0


class Streams:
    """The stream routes, which respond with 503 until `open` is called."""

    _terminals: Terminals
    _ports: Ports | None

    def __init__(self) -> None:
        self._state: AgentState | None = None
        self._counts: Counter[tuple[str, str]] = Counter()

    def add_to(self, routes: Routes) -> None:
        routes.add(TERMINAL_PATH, self._terminal, exact=True, access=access.OPERATOR)
        routes.add(PORT_PATH, self._port, exact=True, access=access.OPERATOR)

    def open(self, state: AgentState, terminals: Terminals, ports: Ports | None) -> None:
        """Start serving. Without `ports`, forwarding is refused."""
        self._state, self._terminals, self._ports = state, terminals, ports

    async def _terminal(self, request: web.Request) -> web.StreamResponse:
        """Attach to the terminal of a shell, with a WebSocket."""
        with self._stream(request, TERMINAL_PATH, *TERMINAL_ACTIONS) as executor:
            task = self._terminals.task_of(executor)
            offset = _number(request, "offset", 0, 2**62) if "offset" in request.query else None
            if "Upgrade" not in request.headers:
                return empty(200)
            link = await _upgrade(request, _PING_S)
            await self._terminals.attach(link, task, offset)
            return link

    async def _port(self, request: web.Request) -> web.StreamResponse:
        """Connect to a TCP port of a task, with a WebSocket."""
        with self._stream(request, PORT_PATH, *PORT_ACTIONS) as executor:
            if self._ports is None:
                raise Refused("port forwarding is disabled on this agent (--nested-containers)")
            port = _number(request, "port", 1, 65535)
            if "Upgrade" not in request.headers:
                await self._ports.find(executor, port)
                return empty(200)
            with await self._ports.connect(executor, port) as connection:
                link = await _upgrade(request, None)
                await tunnel.carry(link, connection)
            return link

    @contextlib.contextmanager
    def _stream(self, request: web.Request, path: str, *actions: Action) -> Iterator[Executor]:
        if self._state is None:
            raise Unavailable("Agent has not finished recovery")
        if request.method != "GET":
            raise not_allowed(request.method, "GET")
        caller, container_id = access.caller_of(request), request.query.get("container_id", "")
        # The same-origin policy does not apply to WebSockets, so any web page could open one.
        if "Origin" in request.headers:
            raise caller.denied("a stream from a web page", None, "no browsers")
        executor = authorize_stream(caller, self._state, container_id, actions)
        caller.record("stream", path=path, container=container_id, user=executor.user)
        if self._counts[key := (path, executor.user)] >= LIMITS[path]:
            raise Conflict(f"{path}: a user may have at most {LIMITS[path]} streams on an agent")
        self._counts[key] += 1
        try:
            yield executor
        finally:
            self._counts -= Counter([key])


def _number(request: web.Request, name: str, low: int, high: int) -> int:
    text = request.query.get(name, "")
    if not (text.isdecimal() and len(text) < 20):
        raise InvalidValue(name, text, f"must be a number from {low} to {high}")
    return fields.integer(name, int(text), low, high)


async def _upgrade(request: web.Request, ping_s: float | None) -> web.WebSocketResponse:
    link = web.WebSocketResponse(compress=False, max_msg_size=MAX_MESSAGE_BYTES, heartbeat=ping_s)
    if request.transport is not None and (connection := request.get_extra_info("socket")):
        keep_alive(connection)
        # Queue little for a slow client, which must read all of it before the effect of Ctrl-C.
        connection.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, tunnel.READ_BYTES)
        request.transport.set_write_buffer_limits(tunnel.READ_BYTES)
    await link.prepare(request)
    return link
