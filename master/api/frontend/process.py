"""Start one front-end process, handle its messages in the master, and stop it."""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from master.api.frontend import channel
from master.api.frontend.channel import Channel, Record
from master.api.frontend.remote_calls import RemoteConnection, RemoteStream
from master.api.frontend.remote_links import Input, RemoteLinks
from master.api.http2.handlers import trailer_of
from master.api.http2.server import Http2Server, LinkRequest
from master.api.stream_handler import Streams
from mesos_py.errors import NotLeader
from mesos_py.security.tls.contexts import Tls
from mesos_py.telemetry import logs

log = logs.get("master.front")

# -P keeps the working directory off the import path.
COMMAND: Final = (sys.executable, "-P", "-m", "master.api.frontend")
# These timeouts count heartbeats instead of seconds. If the master itself stalls, it therefore does
# not mistake a healthy front end for a hung one.
START_BEATS: Final = 30
HUNG_BEATS: Final = 10
# If more than MAX_UNSENT_BYTES are queued for a front end, it counts as hung after only FULL_BEATS
# missed heartbeats.
MAX_UNSENT_BYTES: Final = 256 * 1024 * 1024
FULL_BEATS: Final = 3
_RETRY_S: Final = 0.05
# How long a front end gets to exit before it is killed, so that its real exit status is logged.
_EXIT_S: Final = 2.0


class FrontEnd:
    """The master's handle on one front-end process. The constructor may raise OSError.

    `on_end` is called once when the process stops serving. That callback must take over the sockets
    in `waiting`, which the process never received.
    """

    def __init__(
        self, server: Http2Server, log_format: str, on_end: Callable[[FrontEnd], None]
    ) -> None:
        self._process, records, self._sockets = _spawn()
        self.pid = self._process.pid
        self.started = False
        # Accepted sockets stay here until the process is ready, so a failed start loses none.
        self.waiting: list[socket.socket] = []
        self._server = server
        self._on_end = on_end
        self._loop = asyncio.get_running_loop()
        self._channel = Channel(records, self._received, self._end)
        self._ended = asyncio.Event()
        self._hung = False
        self._added_sockets = self._closed_sockets = self._term = 0
        self._tls: Tls | None = None
        self._records: deque[Record] = deque()
        self._connections: dict[int, RemoteConnection] = {}
        self._calls: dict[int, RemoteStream] = {}
        self._links: RemoteLinks | None = None
        self._handlers: dict[int, Callable[..., None]] = {
            channel.STATUS: self._status,
            channel.HANDSHAKE_FAILED: server.guard.reject_handshake,
            channel.HANDSHAKES_WAITING: server.report_backlog,
            channel.CONNECTED: self._connected,
            channel.DISCONNECTED: self._disconnected,
            channel.OPENED: self._opened,
            channel.REQUEST: lambda number, message: self._calls[number].request(message),
            channel.WRITTEN: lambda number, size: self._calls[number].written(size),
            channel.CALL_CLOSED: lambda number: self._calls.pop(number).closed(),
        }
        self._channel.send(channel.START, logs.level(), log_format)
        self._send_certificates()
        self._timer = self._loop.call_later(0, self._beat)

    @property
    def connections(self) -> int:
        """The number of connections. Closed ones count until the front end's next heartbeat."""
        return self._added_sockets - self._closed_sockets

    def add(self, accepted: socket.socket) -> None:
        """Pass a new connection to the process."""
        self._added_sockets += 1
        self.waiting.append(accepted)
        if self.started and len(self.waiting) == 1:
            self._loop.call_soon(self._pass_sockets)

    def _pass_sockets(self) -> None:
        self._send_certificates()
        while batch := self.waiting[: channel.MAX_SOCKETS]:
            try:
                socket.send_fds(self._sockets, [b"s"], [each.fileno() for each in batch])
            except OSError:
                # Too many sockets are in transit, or the process has just died.
                self._loop.call_later(_RETRY_S, self._pass_sockets)
                return
            self._channel.send(channel.ACCEPT)
            del self.waiting[: len(batch)]
            for each in batch:
                each.close()

    def _send_certificates(self) -> None:
        tls = self._server.guard.tls
        if tls is not None and tls.current is not self._tls:
            current = self._tls = tls.current
            clients = int(tls.context("h2").verify_mode)
            self._channel.send(channel.CERTIFICATES, current.ca, current.cert, current.key, clients)

    # --- Life cycle ------------------------------------------------------------------------------

    def _beat(self) -> None:
        limit = HUNG_BEATS if self.started else START_BEATS
        if self._channel.unsent_bytes > MAX_UNSENT_BYTES:
            limit = FULL_BEATS
        if self._channel.silent_beats >= limit:
            self._hung = True
            self._kill()
            return
        self._channel.silent_beats += 1
        self._channel.send(channel.HEARTBEAT)
        self._timer = self._loop.call_later(channel.HEARTBEAT_S, self._beat)

    async def stop(self, grace_s: float) -> None:
        """Stop the front end, giving it `grace_s` to drain as in `ConnectionSet.close`."""
        try:
            if self.started:
                self._pass_sockets()
                self._channel.send(channel.STOP, grace_s)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(3 * grace_s):
                        await self._ended.wait()
        finally:
            self._kill()

    async def reap(self) -> str:
        """Wait for the process to exit after `on_end`, and return why it ended."""
        kill = self._loop.call_later(_EXIT_S, self._process.kill)
        status = await asyncio.to_thread(self._process.wait)
        kill.cancel()
        if self._hung:
            return f"it did not respond for {self._channel.silent_beats * channel.HEARTBEAT_S:g} s"
        if status == channel.OTHER_BUILD_STATUS:
            return f"the installed version is no longer {channel.BUILD}; restart the master"
        return f"it got signal {-status}" if status < 0 else f"it exited with status {status}"

    def _kill(self) -> None:
        self._process.kill()
        self._end()

    def _end(self) -> None:
        if self._ended.is_set():
            return
        self._ended.set()
        self._timer.cancel()
        self._channel.close()
        self._sockets.close()
        self._records.clear()
        self._server.fair_queue.waiting_since.pop(self, None)
        while self._calls:
            self._calls.popitem()[1].closed()
        for number in list(self._connections):
            self._disconnected(number)
        if self._links is not None:
            self._links.front_end_lost()
        self._on_end(self)

    # --- Records ---------------------------------------------------------------------------------

    def _received(self, records: list[Record]) -> None:
        was_idle = not self._records
        for record in records:
            # Handle input from connected schedulers and agents at once, so that it does not wait
            # while thousands of new streams are authenticated.
            if record[0] == channel.INPUT:
                self._input(*record[1:])
            else:
                self._records.append(record)
        if was_idle and self._records:
            self._server.fair_queue.run(self._handle_records)

    def _handle_records(self) -> None:
        while self._records:
            kind, *arguments = self._records.popleft()
            try:
                self._handlers[kind](*arguments)
            except Exception:
                log.exception("cannot handle a record from a front end", kind=kind)
            if self._records and self._server.fair_queue.budget_spent():
                self._server.fair_queue.queue(self._handle_records)
                return

    def _input(self, term: int, *fields: Any) -> None:
        if self._links is not None and term == self._term:
            self._links.receive(Input(*fields))

    def _status(self, closed_sockets: int, overloaded: bool) -> None:
        self._closed_sockets = closed_sockets
        self._server.fair_queue.waiting_since[self] = -math.inf if overloaded else math.inf
        if not self.started:
            self.started = True
            log.info("front end started", pid=self.pid)
            self._pass_sockets()

    def _connected(self, number: int, peer: str, certificate: bytes | None) -> None:
        connection = self._connections[number] = RemoteConnection(peer, certificate)
        if certificate is not None:
            connection.certificate = self._server.guard.read_ahead(certificate)

    def _disconnected(self, number: int) -> None:
        self._server.forget(self._connections.pop(number))

    def _opened(self, number: int, connection: int, path: str, authorization: str | None) -> None:
        stream = RemoteStream(self._channel, number, self._connections[connection])
        try:
            routed = self._server.route(stream, path, authorization)
        except Exception as error:
            stream.finish(trailer_of(error))
            raise
        if isinstance(routed, LinkRequest):
            if (streams := self._server.current_streams()) is not None:
                self._open_link(streams, stream, routed)
            else:
                self._server.spawn(self._open_link_when_leading(stream, path, authorization))
        elif routed is not None:
            self._calls[number] = stream
            stream.begin(routed)

    async def _open_link_when_leading(
        self, stream: RemoteStream, path: str, authorization: str | None
    ) -> None:
        try:
            streams = await self._server.wait_for_streams()
        except NotLeader as error:
            # Mark the stream as answered, so that the redirect does not count towards the peer's
            # limit on HTTP/2 stream resets.
            stream.answered = True
            stream.finish(trailer_of(error))
            return
        # Authenticate again, because the credentials may have been revoked during the wait.
        routed = self._server.route(stream, path, authorization)
        if isinstance(routed, LinkRequest) and not self._ended.is_set():
            self._open_link(streams, stream, routed)

    def _open_link(self, streams: Streams, stream: RemoteStream, request: LinkRequest) -> None:
        if self._links is not None and self._links.streams is not streams:
            self._links.end(NotLeader(None), False)
        if self._links is None:
            self._term += 1
            self._links = RemoteLinks(self._channel, self._term, streams, self._server.guard)
            self._links.on_end = self._forget_term
        self._links.open(stream.number, stream.connection.peer, request.caller, request.is_agent)

    def _forget_term(self) -> None:
        self._links = None


def _spawn() -> tuple[subprocess.Popen[bytes], socket.socket, socket.socket]:
    """Start a front end. Return the process, its message socket and its fd-passing socket."""
    with contextlib.ExitStack() as theirs, contextlib.ExitStack() as on_error:
        ours, descriptors = [], []
        for _ in range(2):
            near, far = socket.socketpair()
            near.setblocking(False)
            ours.append(on_error.enter_context(near))
            descriptors.append(theirs.enter_context(far).fileno())
        process = subprocess.Popen(
            [*COMMAND, channel.BUILD, *map(str, descriptors)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=descriptors,
            # A separate session shields the child from Ctrl-C, which the master handles.
            start_new_session=True,
        )
        on_error.pop_all()
    return process, ours[0], ours[1]
