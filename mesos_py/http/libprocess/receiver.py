"""Receive libprocess messages on a daemon's HTTP port.

Senders pipeline messages and may disconnect without reading the responses. aiohttp would discard
the requests that it has not handled by then, such as a final TEARDOWN. So a connection that starts
with a message is read here instead, to its end.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Final, NamedTuple

from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue, MesosPyError, TooLarge, Unavailable, shortened
from mesos_py.http.bodies import ANONYMOUS_BODY_BYTES
from mesos_py.http.error_responses import HttpRefusal, status_of
from mesos_py.http.libprocess import framing
from mesos_py.telemetry import logs

log = logs.get("v0")

# Drivers retry forever. Each distinct error is logged once per interval, up to a total.
LOG_INTERVAL_S: Final = 10.0
MAX_LOGGED_ERRORS: Final = 20
# A sender that leaves this many bytes of responses unread is disconnected.
MAX_UNREAD_BYTES: Final = 1024 * 1024
_ACCEPTED: Final = b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n"


class Message(NamedTuple):
    """A received message, with the addresses of its connection."""

    type: str
    sender: framing.Pid
    body: bytes
    source_ip: str
    local: Address


# Raises MesosPyError to reject the message.
type Handler = Callable[[Message], Awaitable[None]]
# Takes a sender and its source address. Returns whether the sender has authenticated or does not
# have to.
type IsTrusted = Callable[[framing.Pid, str], bool]


class Receiver:
    """The receiver of the messages to one process, such as `master`."""

    def __init__(
        self,
        process: str,
        handler: Handler,
        answered: dict[int, int],
        *,
        header_bytes: int,
        body_bytes: int,
        body_s: float,
        is_trusted: IsTrusted | None = None,
        admits: Callable[[asyncio.BaseTransport], bool] = lambda _: True,
    ) -> None:
        """Create a receiver that counts its responses by status in `answered`.

        A connection that `admits` rejects is left to the HTTP server, which explains the refusal.
        """
        self.admits = admits
        self._process = process
        self._handler = handler
        self._is_trusted = is_trusted
        self._header_bytes, self._body_bytes, self._body_s = header_bytes, body_bytes, body_s
        self.prefix = f"POST /{process}/mesos.".encode()
        self._answered = answered
        self._tasks: set[asyncio.Task[None]] = set()
        self._logged: set[tuple[str, str]] = set()
        self._logged_until_s = 0.0

    def wrap(self, http: asyncio.Protocol) -> asyncio.Protocol:
        """Return a protocol that passes the connection to `http` unless it carries messages."""
        return _Connection(self, http)

    async def close(self) -> None:
        """Stop reading from all connections."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def start(self, transport: asyncio.Transport) -> asyncio.StreamReader:
        """Start handling a connection's messages. The caller feeds the returned reader."""
        reader = asyncio.StreamReader(self._header_bytes)
        reader.set_transport(transport)
        source_ip = (transport.get_extra_info("peername") or [""])[0]
        local = Address(*transport.get_extra_info("sockname")[:2])
        task = asyncio.create_task(self._serve(reader, transport, source_ip, local))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return reader

    async def _serve(
        self, reader: asyncio.StreamReader, transport: asyncio.Transport, ip: str, local: Address
    ) -> None:
        is_tls = transport.get_extra_info("ssl_object") is not None
        responses = _Responses(transport)
        try:
            while (received := await self._read(reader, ip, is_tls)) is not None:
                head, body = received
                error = await self._handle(Message(head.type, head.sender, body, ip, local))
                responses.add(self._response(ip, head.type, error))
        except MesosPyError as error:
            responses.add(self._response(ip, "", error))
        finally:
            responses.flush()
            transport.close()

    async def _read(
        self, reader: asyncio.StreamReader, ip: str, is_tls: bool
    ) -> tuple[framing.Head, bytes] | None:
        """Read one message, or return None at the end of the stream. Raises MesosPyError."""
        try:
            head = framing.parse_head(await reader.readuntil(b"\r\n\r\n"))
            if head.receiver != self._process:
                raise InvalidValue("receiver", head.receiver, f"must be {self._process}")
            if is_tls:
                raise HttpRefusal(403, "the v0 (libprocess) protocol is not served over TLS")
            limit = self._body_bytes
            if self._is_trusted is not None and not self._is_trusted(head.sender, ip):
                limit = min(limit, ANONYMOUS_BODY_BYTES)
            async with asyncio.timeout(self._body_s):
                return head, await framing.read_body(reader, head.length, limit)
        except asyncio.IncompleteReadError:
            return None
        except asyncio.LimitOverrunError:
            raise TooLarge(f"headers: exceed the limit of {self._header_bytes} bytes") from None
        except TimeoutError:
            raise HttpRefusal(408, f"body: not received within {self._body_s:g} s") from None

    async def _handle(self, message: Message) -> MesosPyError | None:
        try:
            await self._handler(message)
        except MesosPyError as error:
            return error
        except Exception:
            log.exception("v0 message failed", type=message.type, peer=message.source_ip)
            return Unavailable("internal error; see the log")
        return None

    def _response(self, ip: str, message_type: str, error: MesosPyError | None) -> bytes:
        status = 202 if error is None else status_of(error)
        self._answered[status] = self._answered.get(status, 0) + 1
        if error is None:
            return _ACCEPTED
        why = shortened(error.message)
        # Drivers ignore responses, so the log is the only place where the error shows.
        if self._may_log(ip, why):
            write = log.warning if status == 503 else log.error
            write("v0 message rejected", type=message_type, peer=ip, why=why)
        body = f"{why}\n".encode(errors="replace")
        head = (
            f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n"
            f"Content-Type: text/plain; charset=utf-8\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + body

    def _may_log(self, ip: str, why: str) -> bool:
        if (now_s := time.monotonic()) >= self._logged_until_s:
            self._logged_until_s = now_s + LOG_INTERVAL_S
            self._logged.clear()
        if (ip, why) in self._logged or len(self._logged) >= MAX_LOGGED_ERRORS:
            return False
        self._logged.add((ip, why))
        return True


class _Responses:
    """Responses, sent once per loop iteration.

    If the sender has disconnected, a second write fails and discards its unread messages.
    """

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._pending = bytearray()

    def add(self, response: bytes) -> None:
        if not self._pending:
            asyncio.get_running_loop().call_soon(self.flush)
        self._pending += response

    def flush(self) -> None:
        data, self._pending = self._pending, bytearray()
        if data and not self._transport.is_closing():
            self._transport.write(data)
            if self._transport.get_write_buffer_size() > MAX_UNREAD_BYTES:
                self._transport.abort()


class _Connection(asyncio.Protocol):
    """A protocol that chooses between HTTP and libprocess by the first bytes.

    The HTTP protocol is told of every connection, so that its limit and shutdown cover both.
    """

    def __init__(self, receiver: Receiver, http: asyncio.Protocol) -> None:
        self._receiver = receiver
        self._http = http
        self._transport: asyncio.Transport
        self._first = b""
        self._reader: asyncio.StreamReader | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]
        self._http.connection_made(transport)
        # Ask at once, because a sender that has disconnected can no longer be identified.
        if not self._receiver.admits(transport):
            transport.set_protocol(self._http)

    def data_received(self, data: bytes) -> None:
        if self._reader is None:
            data, self._first = self._first + data, b""
            prefix = self._receiver.prefix
            if not prefix.startswith(data[: len(prefix)]):
                self._transport.set_protocol(self._http)
                self._http.data_received(data)
                return
            if len(data) < len(prefix):
                self._first = data
                return
            self._reader = self._receiver.start(self._transport)
        self._reader.feed_data(data)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._reader is not None:
            # Even after a reset, the messages that have arrived are handled.
            self._reader.feed_eof()
        self._http.connection_lost(exc)
