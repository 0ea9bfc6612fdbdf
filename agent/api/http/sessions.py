"""Streaming operator calls that carry the input and output of nested container sessions."""

from __future__ import annotations

import asyncio
import contextlib
import select
from collections import deque
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from aiohttp import web
from aiohttp.http import HttpVersion11
from aiohttp.http_exceptions import HttpProcessingError

from agent.containers.nested.manager import NestedContainers
from agent.containers.nested.session import Kind, Session
from agent.core.tasks.nested import parse_spec, terminal_size
from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.http.media import RECORDIO, Media, accepted_media, accepts
from mesos_py.http.recordio import Reader, framed
from mesos_py.http.server import empty
from mesos_py.http.stream import Heartbeat, cutter, respond
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox
from mesos_py.v1.agent_operator_pb2 import Call, ProcessIO

log = logs.get("agent.http")

STREAMED: Final = frozenset(
    {
        Call.LAUNCH_NESTED_CONTAINER_SESSION,
        Call.ATTACH_CONTAINER_INPUT,
        Call.ATTACH_CONTAINER_OUTPUT,
    }
)
MAX_INPUT_BYTES: Final = 4 * 1024 * 1024
# Output buffer limit for a slow ATTACH_CONTAINER_OUTPUT client.
MAX_BEHIND_BYTES: Final = 1024 * 1024
# Write timeout for the client that owns a session. The process blocks meanwhile.
MAX_STALL_S: Final = 300.0
_FIRST_RECORD_S: Final = 60.0
# Interval between checks that an input client is still connected.
_DISCONNECT_POLL_S: Final = 1.0
_HANGUP_EVENTS: Final = select.POLLRDHUP | select.POLLHUP | select.POLLERR
# Number of records to process before yielding to the event loop.
_YIELD_EVERY: Final = 64
_KINDS: Final = {Kind.STDOUT: ProcessIO.Data.STDOUT, Kind.STDERR: ProcessIO.Data.STDERR}


class Records:
    """Decoder for the calls in a streaming (RecordIO) request."""

    def __init__(self, request: web.Request, media: Media) -> None:
        """Reject compressed streams with HttpRefusal, because they can expand without bound."""
        encoding = request.headers.get("Content-Encoding", "identity")
        if encoding.lower() != "identity":
            raise HttpRefusal(
                415, f"Content-Encoding: {encoding[:100]!r}: streams must not be compressed"
            )
        self._content = request.content
        self._media = media
        self._count = 0
        self._reader = Reader(MAX_INPUT_BYTES)
        self._ready: deque[bytes] = deque()

    async def next(self) -> Call | None:
        """Return the next call, or None at EOF. Raises InvalidValue, TooLarge or HttpRefusal."""
        while not self._ready:
            try:
                data = await self._content.readany()
            except (web.RequestPayloadError, HttpProcessingError) as error:
                raise HttpRefusal(400, f"body: is malformed: {error}") from None
            if not data:
                if self._reader.within:
                    raise InvalidValue("record", "", "is truncated")
                return None
            self._ready.extend(self._reader.feed(data))
        self._count += 1
        if self._count % _YIELD_EVERY == 0:
            await asyncio.sleep(0)
        return self._media.loads(Call, self._ready.popleft(), "record")


@contextlib.asynccontextmanager
async def first_record_timeout() -> AsyncIterator[None]:
    """Raise HttpRefusal (408) if the first record does not arrive in time."""
    try:
        async with asyncio.timeout(_FIRST_RECORD_S):
            yield
    except TimeoutError:
        raise HttpRefusal(408, f"body: no record within {_FIRST_RECORD_S:g} s") from None


class _StreamFormat(NamedTuple):
    """Media type and headers of a streaming response."""

    media: Media
    headers: Mapping[str, str]

    def record(self, io: ProcessIO) -> bytes:
        return framed(self.media.dumps(io))

    def data(self, kind: Kind, data: bytes) -> bytes:
        piece = ProcessIO.Data(type=_KINDS[kind], data=data)
        return self.record(ProcessIO(type=ProcessIO.DATA, data=piece))

    def heartbeat(self, interval_s: float) -> Heartbeat:
        control = ProcessIO.Control(type=ProcessIO.Control.HEARTBEAT)
        control.heartbeat.interval.nanoseconds = int(interval_s * 1e9)
        record = self.record(ProcessIO(type=ProcessIO.CONTROL, control=control))
        return Heartbeat(record, interval_s)


class Sessions:
    """Handler for the calls that launch a session or attach to its input or output."""

    def __init__(self, nested: NestedContainers, heartbeat_s: float) -> None:
        self._nested = nested
        self._heartbeat_s = heartbeat_s

    async def handle(
        self, request: web.Request, call: Call, rest: Records | None
    ) -> web.StreamResponse:
        """Dispatch a streaming call. Raises MesosPyError."""
        if rest is not None:
            return await self._attach_input(request, call.attach_container_input, rest)
        form = _negotiate_format(request.headers)
        if call.type == Call.ATTACH_CONTAINER_OUTPUT:
            return await self._attach_output(request, call.attach_container_output, form)
        return await self._launch(request, call.launch_nested_container_session, form)

    async def _launch(
        self, request: web.Request, payload: Call.LaunchNestedContainerSession, form: _StreamFormat
    ) -> web.StreamResponse:
        command = payload.command if payload.HasField("command") else None
        spec = parse_spec(command, payload.container, session=True)
        spec = replace(spec, joins_task=payload.join_task)
        session = await self._nested.open_session(payload.container_id, spec)
        if session is None:
            return empty(202)
        try:
            return await self._follow(request, session, form)
        finally:
            self._nested.end_session(payload.container_id, session)

    async def _follow(
        self, request: web.Request, session: Session, form: _StreamFormat
    ) -> web.StreamResponse:
        response = web.StreamResponse(headers=form.headers)
        if request.version >= HttpVersion11:
            response.enable_chunked_encoding()
        await response.prepare(request)
        beating = asyncio.create_task(_send_heartbeats(response, form.heartbeat(self._heartbeat_s)))
        try:
            async with contextlib.aclosing(session.pieces()) as pieces:
                async for kind, data in pieces:
                    async with asyncio.timeout(MAX_STALL_S):
                        await response.write(form.data(kind, data))
            # No heartbeat may follow EOF, and the session need not wait for the last write.
            beating.cancel()
            session.close()
            async with asyncio.timeout(MAX_STALL_S):
                await response.write_eof()
        except TimeoutError:
            log.warning("session aborted: client is not reading its output", peer=request.remote)
            cutter(request)()
        except ConnectionError:
            log.debug("session client disconnected", peer=request.remote)
        finally:
            beating.cancel()
        return response

    async def _attach_output(
        self, request: web.Request, payload: Call.AttachContainerOutput, form: _StreamFormat
    ) -> web.StreamResponse:
        session = self._nested.session(payload.container_id)
        cut = cutter(request)
        listener = _Listener(form, Outbox(max_bytes=MAX_BEHIND_BYTES, on_overflow=lambda _: cut()))
        with session.subscribe(listener):
            beats = form.heartbeat(self._heartbeat_s)
            return await respond(request, listener.records, form.headers, heartbeat=beats)

    async def _attach_input(
        self, request: web.Request, payload: Call.AttachContainerInput, rest: Records
    ) -> web.Response:
        if payload.type != Call.AttachContainerInput.CONTAINER_ID:
            text = "must be CONTAINER_ID in the first record"
            raise InvalidValue("attach_container_input.type", "PROCESS_IO", text)
        session = self._nested.session(payload.container_id)
        with session.writing():
            writing = asyncio.create_task(_forward_input(session, rest))
            gone = asyncio.create_task(_wait_for_disconnect(request))
            try:
                # The session may end while the client is idle.
                done = {writing, session.closed, gone}
                await asyncio.wait(done, return_when=asyncio.FIRST_COMPLETED)
                if writing.done():
                    await writing
            finally:
                writing.cancel()
                gone.cancel()
                await asyncio.wait({writing, gone})
        if not gone.cancelled():
            log.debug("input client disconnected", peer=request.remote)
            cutter(request)()
        return empty(200)


class _Listener:
    """Forwards session output to an ATTACH_CONTAINER_OUTPUT client."""

    def __init__(self, form: _StreamFormat, records: Outbox[bytes]) -> None:
        self.records = records
        self._form = form

    def on_output(self, kind: Kind, data: bytes) -> None:
        record = self._form.data(kind, data)
        self.records.put(record, len(record))

    def ended(self) -> None:
        self.records.close("the session has ended")


async def _send_heartbeats(response: web.StreamResponse, heartbeat: Heartbeat) -> None:
    with contextlib.suppress(ConnectionError):
        while True:
            await asyncio.sleep(heartbeat.interval_s)
            await response.write(heartbeat.record)


async def _wait_for_disconnect(request: web.Request) -> None:
    """Wait until the client disconnects.

    The socket is polled because it is not read, and EOF goes unnoticed, while the process is not
    consuming its input.
    """
    watch = select.poll()
    while (transport := request.transport) is not None and not transport.is_closing():
        # The descriptor cannot be reused while the transport is open.
        watch.register(transport.get_extra_info("socket").fileno(), _HANGUP_EVENTS)
        if watch.poll(0):
            return
        await asyncio.sleep(_DISCONNECT_POLL_S)


async def _forward_input(session: Session, records: Records) -> None:
    """Forward input records to the session until EOF or until the process closes stdin."""
    while (call := await records.next()) is not None:
        payload = call.attach_container_input
        if call.type != Call.ATTACH_CONTAINER_INPUT or not payload.HasField("process_io"):
            text = "is required: only the first record names a container"
            raise InvalidValue("attach_container_input.process_io", "", text)
        io = payload.process_io
        if io.type == ProcessIO.DATA:
            if io.data.type != ProcessIO.Data.STDIN:
                name = name_of(ProcessIO.Data.Type, io.data.type)
                raise InvalidValue("process_io.data.type", name, "must be STDIN")
            if not io.data.data:
                session.end_input()
            elif not await session.write(io.data.data):
                return
        elif io.type != ProcessIO.CONTROL:
            raise InvalidValue("process_io.type", "", "must be DATA or CONTROL")
        elif io.control.type == ProcessIO.Control.TTY_INFO:
            session.resize(terminal_size("process_io.control.tty_info", io.control.tty_info))
        elif io.control.type != ProcessIO.Control.HEARTBEAT:
            raise InvalidValue("process_io.control.type", "", "must be HEARTBEAT or TTY_INFO")


def _negotiate_format(headers: Mapping[str, str]) -> _StreamFormat:
    """Negotiate the format of a streaming response. Raises HttpRefusal (406)."""
    accept = headers.get("Accept")
    if any(accepts(accept, media.value) for media in Media):
        if "Message-Accept" in headers:
            raise HttpRefusal(406, f"Message-Accept: is only valid for {RECORDIO} responses")
        media = accepted_media(headers)
        return _StreamFormat(media, {"Content-Type": media.value})
    if not accepts(accept, RECORDIO):
        raise HttpRefusal(
            406, f"Accept: {(accept or '')[:100]!r}: does not allow a streaming response"
        )
    media = accepted_media(headers, "Message-Accept")
    return _StreamFormat(media, {"Content-Type": RECORDIO, "Message-Content-Type": media.value})
