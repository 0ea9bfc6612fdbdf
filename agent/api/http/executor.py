"""The Mesos v1 executor HTTP API (`/api/v1/executor`).

The response to SUBSCRIBE is the executor's event stream. Every other call is a separate request.
The core handles these calls in the same way as gRPC calls.
"""

from __future__ import annotations

from typing import Final

from aiohttp import web

from agent.api.access.executors import ExecutorAuth
from agent.api.access.logins import bearer_token
from agent.api.executor_streams import INTERNAL, ExecutorStreams
from agent.api.http import calls
from agent.core.state.effects import ExecutorKey
from agent.core.tasks.executors import SubscriptionStatus
from mesos_py.errors import Unauthenticated, Unavailable
from mesos_py.http.access import check_host
from mesos_py.http.error_responses import HttpRefusal, not_allowed
from mesos_py.http.media import Media, accepted_media, content_media
from mesos_py.http.recordio import framed
from mesos_py.http.server import HttpServer, empty
from mesos_py.http.stream import Heartbeat, cutter, respond
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import executor_pb2

log = logs.get("agent.executors")

PATH: Final = "/api/v1/executor"
# The maximum size of a request that has no token. Executors have no token if they started before
# the agent began to issue tokens. The limit must fit their SUBSCRIBE call, which lists all
# unacknowledged tasks.
_UNPROVEN_BODY_BYTES: Final = 1024 * 1024

Call = executor_pb2.Call
Event = executor_pb2.Event


class ExecutorApi:
    """Handler for executor requests. Responds with 503 until `open` is called."""

    def __init__(
        self,
        server: HttpServer,
        auth: ExecutorAuth,
        heartbeat_s: float,
        *,
        heartbeat_after_event: bool = False,
    ) -> None:
        """Create the handler, optionally sending a heartbeat after every event."""
        self._server = server
        self._auth = auth
        self._heartbeat_s = heartbeat_s
        self._heartbeat_after_event = heartbeat_after_event
        self._streams: ExecutorStreams | None = None

    def open(self, streams: ExecutorStreams) -> None:
        """Start accepting executors, once recovery has finished."""
        self._streams = streams

    def close(self) -> None:
        """Close all event streams and stop accepting requests."""
        if self._streams is not None:
            self._streams.close("the agent is shutting down")
            self._streams = None

    async def handle(self, request: web.Request) -> web.StreamResponse:
        """Handle one call, validating it in the same order as Mesos. Raises MesosPyError."""
        self._require_open()
        try:
            call = await self._authenticated_call(request)
        except Unauthenticated as error:
            challenge = {"WWW-Authenticate": 'Bearer realm="mesos-agent-executor"'}
            raise HttpRefusal(401, error.message, challenge) from None
        key = (call.framework_id.value, call.executor_id.value)
        if call.type == Call.SUBSCRIBE:
            response_media = accepted_media(request.headers)
            streams = self._require_executor(key, subscribing=True)
            return await self._subscribe(request, streams, key, call.subscribe, response_media)
        if call.type != Call.HEARTBEAT:
            self._handle_call(self._require_executor(key, subscribing=False), key, call)
        return empty(202)

    async def _authenticated_call(self, request: web.Request) -> Call:
        token, peer = bearer_token(request.headers.get("Authorization")), request.remote or ""
        uid = self._auth.local_uid(request, token)
        if not self._auth.required or uid is not None:
            check_host(self._server.guard, request)
        limit = None if self._auth.precheck(token, peer, uid) else _UNPROVEN_BODY_BYTES
        if request.method != "POST":
            raise not_allowed(request.method, "POST")
        media = content_media(request.headers)
        call = media.loads(Call, await self._server.body(request, limit))
        calls.check(call)
        self._auth.require((call.framework_id.value, call.executor_id.value), token, peer, uid)
        return call

    def _require_open(self) -> ExecutorStreams:
        if self._streams is None:
            raise Unavailable("Agent has not finished recovery")
        return self._streams

    def _require_executor(self, key: ExecutorKey, *, subscribing: bool) -> ExecutorStreams:
        """Return the stream registry, or raise HttpRefusal if the executor may not call."""
        # Check again: shutdown may have begun while the body was being read.
        streams = self._require_open()
        standing = streams.events.executor_status(key)
        if standing is SubscriptionStatus.SUBSCRIBED or (
            subscribing and standing is SubscriptionStatus.NOT_SUBSCRIBED
        ):
            return streams
        raise HttpRefusal(
            403 if standing is SubscriptionStatus.NOT_SUBSCRIBED else 400, standing.value
        )

    def _handle_call(self, streams: ExecutorStreams, key: ExecutorKey, call: Call) -> None:
        if call.type == Call.UPDATE:
            refusal = streams.events.executor_update(key, call.update.status)
            if refusal is not None:
                log.warning("call refused", framework=key[0], executor=key[1], reason=refusal)
                raise _refused(refusal)
        elif call.type == Call.MESSAGE:
            streams.events.executor_message(key, call.message.data)
        else:
            raise HttpRefusal(501, f"type: {Call.Type.Name(call.type)}: unsupported call")
        streams.events.flush_executor_events()

    async def _subscribe(
        self,
        request: web.Request,
        streams: ExecutorStreams,
        key: ExecutorKey,
        call: Call.Subscribe,
        media: Media,
    ) -> web.StreamResponse:
        beat = framed(media.dumps(Event(type=Event.HEARTBEAT)))
        stream = _HttpStream(request, media, beat if self._heartbeat_after_event else b"")
        refusal = streams.subscribed(key, call, stream)
        if refusal is not None:
            log.warning("executor refused", framework=key[0], executor=key[1], reason=refusal)
            raise _refused(refusal)
        log.info("executor subscribed", framework=key[0], executor=key[1], by=media.value)
        try:
            return await respond(
                request,
                stream.records,
                {"Content-Type": media.value},
                heartbeat=Heartbeat(beat, self._heartbeat_s),
            )
        finally:
            streams.lost(key, stream)


def _refused(reason: str) -> HttpRefusal:
    return HttpRefusal(503 if reason == INTERNAL else 400, reason)


class _HttpStream:
    """An executor event stream, encoded as RecordIO in the negotiated media type."""

    def __init__(self, request: web.Request, media: Media, echo: bytes) -> None:
        """Create the stream. If not empty, `echo` is a record to send after every event."""
        cut = cutter(request)
        self.records: Outbox[bytes] = Outbox(on_overflow=lambda _: cut())
        self._media = media
        self._echo = echo

    def put(self, event: Event, _size: int) -> bool:
        record = framed(self._media.dumps(as_mesos(event)))
        queued = self.records.put(record, len(record))
        if queued and self._echo:
            queued = self.records.put(self._echo, len(self._echo))
        return queued

    def close(self, reason: str, *, drain: bool = True) -> None:
        self.records.close(reason, drain=drain)


def as_mesos(event: Event) -> Event:
    """Adapt an event for Mesos executors, which expect `AgentInfo.port` to be the HTTP port."""
    if event.type != Event.SUBSCRIBED:
        return event
    adapted = Event()
    adapted.CopyFrom(event)
    info = adapted.subscribed.agent_info
    info.port = info.http_port
    return adapted
