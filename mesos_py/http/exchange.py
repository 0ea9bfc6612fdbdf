"""Client side of a Mesos v1 HTTP subscription.

The response to SUBSCRIBE is a RecordIO event stream. Other calls are sent as separate, sequential
requests.
"""

from __future__ import annotations

import asyncio
import io
import ssl
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

import aiohttp
from google.protobuf.message import DecodeError, Message

from mesos_py.base.address import Address
from mesos_py.errors import (
    InternalError,
    InvalidValue,
    MesosPyError,
    NotLeader,
    Refused,
    TooLarge,
    Unauthenticated,
    Unavailable,
    shortened,
)
from mesos_py.http.connector import Connector
from mesos_py.http.media import Media
from mesos_py.http.recordio import Reader
from mesos_py.security.tls import tls_errors
from mesos_py.transport.exchange import Conversation, closed_by

STREAM_ID: Final = "Mesos-Stream-Id"
# After a failed call, wait this long to see whether the stream itself has ended.
MOMENT_S: Final = 0.5
# Call timeout when the peer's heartbeat interval is unknown.
CALL_S: Final = 60.0
# aiohttp warns about large bodies unless they are streamed.
_LARGE_BODY_BYTES: Final = 512 * 1024
_MAX_REASON: Final = 1_000
# Retryable statuses. A starting master returns 404 until its routes are registered.
_RETRYABLE: Final = frozenset({404, 408, 429})


@dataclass(frozen=True)
class Api[Call: Message, Event: Message]:
    """The endpoint and message types of the scheduler or executor HTTP API."""

    url: str
    event: type[Event]
    # Wraps events in the batch type that `receive` expects.
    events: Callable[[list[Event]], Any]
    # Builds the event that reports a rejected call, given the error message.
    refused: Callable[[Call, str], Event]
    # Whether the peer ends the stream because of this call.
    ends: Callable[[Call], bool]
    # Extra request headers, such as Authorization.
    headers: Mapping[str, str] = field(default_factory=dict)
    # If true, calls have no default timeout.
    patient: bool = False
    # Returns the TLS context for the next request, so that a renewed certificate takes effect.
    context: Callable[[], ssl.SSLContext | None] = lambda: None


class HttpConversation[Call: Message, Event: Message](Conversation[Any, Any]):
    """A `Conversation` over HTTP. Outgoing batches must have a `calls` field."""

    def __init__(
        self,
        http: aiohttp.ClientSession,
        api: Api[Call, Event],
        peer: str,
        *,
        opening: Any,
        take: Callable[[], Any],
        receive: Callable[[Any], Awaitable[None]],
        answer_s: float,
    ) -> None:
        super().__init__(peer, opening=opening, take=take, receive=receive, answer_s=answer_s)
        self._http = http
        self._api = api
        self._headers = {
            "Content-Type": Media.PROTOBUF.value,
            "Accept": Media.PROTOBUF.value,
            # Compression would buffer the stream and delay events.
            "Accept-Encoding": "identity",
            **api.headers,
        }
        self._stream_task: asyncio.Task[MesosPyError | None] | None = None
        self._abort_timer: asyncio.TimerHandle | None = None

    async def run(self) -> MesosPyError | None:
        if self._closed:
            return self._abort_error
        self._start_liveness_checks()
        stream_task = self._stream_task = asyncio.create_task(self._run_stream())
        try:
            ended = self._outcome(await stream_task)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise
            ended = self._abort_error
        finally:
            self._mark_closed()
            if self._abort_timer is not None:
                self._abort_timer.cancel()
            stream_task.cancel()
            await asyncio.gather(stream_task, return_exceptions=True)
        return ended

    def _outcome(self, ended: MesosPyError | None) -> MesosPyError | None:
        return self._abort_error if self._closed else ended

    def _break(self) -> None:
        if self._stream_task is not None:
            self._stream_task.cancel()

    # ---- The stream --------------------------------------------------------------

    async def _run_stream(self) -> MesosPyError | None:
        """Subscribe and read events until the stream ends. Return the error, if any."""
        writer: asyncio.Task[None] | None = None
        try:
            async with self._request(self._opening.calls[0], {}, None) as response:
                if response.status != 200:
                    failure = await self._response_error(response)
                    if response.status in _RETRYABLE:
                        return Unavailable(failure.message, address=self._peer)
                    return failure
                headers = dict(self._headers)
                if STREAM_ID in response.headers:
                    headers[STREAM_ID] = response.headers[STREAM_ID]
                writer = asyncio.create_task(self._write(headers))
                await self._read(response)
        except (aiohttp.ClientError, OSError) as error:
            return _unreachable(self._peer, error) if writer is None else closed_by(self._peer)
        except (InvalidValue, TooLarge, DecodeError) as error:
            return Unavailable(f"{self._peer} sent an invalid event stream: {error}")
        finally:
            if writer is not None:
                writer.cancel()
                await asyncio.gather(writer, return_exceptions=True)
        return None if self._finishing else closed_by(self._peer)

    async def _read(self, response: aiohttp.ClientResponse) -> None:
        reader, api = Reader(), self._api
        parse = api.event.FromString
        async for data in response.content.iter_any():
            events = [parse(record) for record in reader.feed(data)]
            self._last_received_s = self._loop.time()
            if events:
                await self._deliver(api.events(events))

    # ---- Calls -------------------------------------------------------------------

    async def _write(self, headers: Mapping[str, str]) -> None:
        last: Call | None = None
        try:
            while True:
                await self._wake.wait()
                self._wake.clear()
                while (batch := self._take()) is not None:
                    for last in batch.calls:
                        await self._call(last, headers)
                if self._finishing:
                    # HTTP has no half-close, so disconnect unless the peer will.
                    if last is None or not self._api.ends(last):
                        self.cut(None)
                    return
        except MesosPyError as error:
            # If the stream has ended, let its reader report the real cause.
            self._abort_timer = self._loop.call_later(MOMENT_S, self.cut, error)
        except Exception as error:
            write_error = InternalError(f"cannot write to {self._peer}: {error!r}")
            write_error.__cause__ = error
            self.cut(write_error)

    async def _call(self, call: Call, headers: Mapping[str, str]) -> None:
        """Send one call. Raise if the subscription is no longer usable."""
        within_s = self._idle_timeout_s
        if within_s is None and not self._api.patient:
            within_s = CALL_S
        try:
            async with self._request(call, headers, within_s) as response:
                if response.status < 300:
                    await response.read()
                    return
                failure = await self._response_error(response)
        except (aiohttp.ClientError, OSError) as error:
            if within_s is not None and isinstance(error, TimeoutError):
                timed_out = f"no response to a call from {self._peer} for {within_s:g} s"
                raise Unavailable(timed_out) from None
            raise _unreachable(self._peer, error) from error
        if response.status in _RETRYABLE:
            raise Unavailable(failure.message, address=self._peer)
        if response.status in (401, 403) or not isinstance(failure, Refused):
            # 403 means that the peer considers the subscription closed.
            raise Unavailable(failure.message) if isinstance(failure, Refused) else failure
        # An unknown stream id gets the same response as an invalid call. In that case the stream
        # ends shortly, and the session decides what happens to the call.
        await asyncio.sleep(MOMENT_S)
        if not self._closed:
            await self._receive(self._api.events([self._api.refused(call, failure.message)]))

    def _request(self, call: Message, headers: Mapping[str, str], within_s: float | None) -> Any:
        body = Media.PROTOBUF.dumps(call)
        return self._http.post(
            self._api.url,
            data=body if len(body) <= _LARGE_BODY_BYTES else io.BytesIO(body),
            headers={**self._headers, **headers},
            allow_redirects=False,
            ssl=self._api.context() or True,
            timeout=aiohttp.ClientTimeout(total=within_s),
        )

    async def _response_error(self, response: aiohttp.ClientResponse) -> MesosPyError:
        """Convert an unsuccessful response to an exception."""
        status = response.status
        if status in (301, 302, 307, 308):
            return NotLeader(_redirect_address(response.headers.get("Location", "")))
        body = await response.content.read(_MAX_REASON)
        reason = shortened(body.decode(errors="replace").strip() or response.reason or "no reason")
        text = f"{self._peer} returned {status}: {reason}"
        # 501 means an unsupported call, so retrying will not help.
        if status == 401:
            return Unauthenticated(text, status=status, reason=reason)
        if 400 <= status < 500 or status == 501:
            return Refused(text, status=status, reason=reason)
        return Unavailable(text, address=self._peer)


class Connections:
    """An HTTP connection pool for one peer."""

    def __init__(self, agent: str, context: ssl.SSLContext | None = None) -> None:
        """Create the pool on the running event loop.

        `agent` is the User-Agent value, and `context` configures https:// connections.
        """
        # Whether a connection was ever established.
        self.any = False
        trace = aiohttp.TraceConfig()
        trace.on_connection_create_end.append(self._connected)
        self.http = aiohttp.ClientSession(
            connector=Connector(limit=0, ssl=context or True),
            cookie_jar=aiohttp.DummyCookieJar(),
            headers={"User-Agent": agent},
            trace_configs=[trace],
        )

    async def _connected(self, *_: object) -> None:
        self.any = True

    async def close(self) -> None:
        await self.http.close()


def _unreachable(peer: str, error: Exception) -> Unavailable:
    is_wrapper = isinstance(error, aiohttp.ClientConnectorError)
    cause = getattr(error, "os_error", error) if is_wrapper else error
    reason = getattr(cause, "strerror", None) or str(cause) or type(cause).__name__
    reason = tls_errors.explain(str(error)) or reason
    return Unavailable(f"cannot reach {peer}: {reason}", address=peer)


def _redirect_address(location: str) -> str | None:
    """Extract `host:port` from a Location header, or return None. The scheme is optional."""
    try:
        parts = urlsplit(location)
        if not parts.hostname:
            return None
        return str(Address(parts.hostname, parts.port or 80))
    except ValueError:
        return None


__all__ = ["STREAM_ID", "Api", "Connections", "HttpConversation"]
