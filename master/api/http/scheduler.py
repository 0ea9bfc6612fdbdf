"""The Mesos v1 scheduler API (`/api/v1/scheduler`).

SUBSCRIBE opens an event stream, which the core treats like a gRPC stream. Every other call is a
separate request that identifies its stream in the Mesos-Stream-Id header.

Requests are validated in the same order as in Mesos; the first error determines the status.
"""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Callable
from functools import partial
from typing import Final

from aiohttp import web

from master.api.http.compat_fields import supports_refinement
from master.api.http.leader import require_leading
from master.api.http.scheduler_calls import check_call
from master.api.http.scheduler_link import EventFormat, SchedulerLink
from master.api.operator.visibility import Visibility
from master.api.server import LeaderState
from master.api.stream_handler import Streams
from master.core.validation.permissions import set_principal
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.http import stream
from mesos_py.http.access import caller_of
from mesos_py.http.error_responses import HttpRefusal, not_allowed
from mesos_py.http.media import accepted_media, content_media
from mesos_py.http.server import HttpServer, empty
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

log = logs.get("master.http")

Call = sched.Call
STREAM_ID: Final = "Mesos-Stream-Id"
# Calls whose Accept header is validated.
_CHECK_ACCEPT_HEADER: Final = frozenset({Call.SUBSCRIBE, Call.RECONCILE_OPERATIONS})


class SchedulerApi:
    """The handler for POST /api/v1/scheduler. Use from a single event loop."""

    def __init__(
        self,
        server: HttpServer,
        leader_state: LeaderState,
        *,
        heartbeat_after_event: bool,
    ) -> None:
        self._server = server
        self._leader_state = leader_state
        self._heartbeat_after_event = heartbeat_after_event

    async def answer(self, request: web.Request) -> web.StreamResponse:
        """Handle a scheduler call. Raises MesosPyError if the request is rejected."""
        caller = caller_of(request)
        require_leading(self._leader_state, request)
        if request.method != "POST":
            raise not_allowed(request.method, "POST")
        media = content_media(request.headers)
        call = media.loads(sched.Call, await self._server.body(request))
        check_call(call)
        accepted = accepted_media(request.headers) if call.type in _CHECK_ACCEPT_HEADER else media
        # The term may have changed while the body was being read.
        streams = require_leading(self._leader_state, request)
        if call.type == Call.SUBSCRIBE:
            field = "subscribe.framework_info.principal"
            set_principal(field, call.subscribe.framework_info, caller)
            if STREAM_ID in request.headers:
                given = request.headers[STREAM_ID]
                raise InvalidValue(STREAM_ID, given, "must not be sent with SUBSCRIBE")
            event_format = EventFormat(
                accepted,
                extensions=call.subscribe.HasField("protocol_version"),
                refined_resources=supports_refinement(call.subscribe.framework_info),
                heartbeat_after_event=self._heartbeat_after_event,
            )
            return await self._subscribe(request, streams, call, event_format)
        stream_id = request.headers.get(STREAM_ID)
        take = partial(_handle_call, streams, call, caller, stream_id)
        shell = streams.schedulers.shell
        if shell.lease.is_valid() and shell.fair_queue.can_run_now():
            return empty(_run_as_leader(streams, take))
        task = asyncio.create_task(run_queued(streams, take))
        task.add_done_callback(_retrieve_exception)
        # Execute the call even if the client disconnects right after sending it.
        return empty(await asyncio.shield(task))

    async def _subscribe(
        self, request: web.Request, streams: Streams, call: Call, event_format: EventFormat
    ) -> web.StreamResponse:
        shell, links = streams.schedulers.shell, streams.schedulers.links
        stream_id = str(uuid.uuid4())
        agents = shell.core.cluster.agents

        def agent_of(agent_id: str) -> pb.AgentInfo | None:
            agent = agents.get(agent_id)
            return agent.info if agent is not None else None

        make = partial(
            SchedulerLink, event_format=event_format, stream_id=stream_id, agent_of=agent_of
        )
        shell.fair_queue.shorten_iterations()
        link = links.open_as(make, f"http:{request.remote}", stream.cutter(request))
        streams.schedulers.attach(link, caller_of(request), stream.cutter(request))
        headers = {"Content-Type": event_format.media.value, STREAM_ID: stream_id}
        try:
            done = await run_queued(streams, partial(_dispatch, streams, link.number, call))
            if not done:
                link.queue.close("the call failed; see the master's log")
            return await stream.respond(request, link.queue, headers, may_write=shell.lease.wait)
        finally:
            streams.schedulers.disconnect(link, shell.rearm)


def _retrieve_exception(task: asyncio.Task[int]) -> None:
    """Mark the task's exception as retrieved, in case the client has disconnected."""
    if not task.cancelled():
        task.exception()


# --- Calls into the core -------------------------------------------------------------------------


async def run_queued[T](streams: Streams, step: Callable[[], T]) -> T:
    """Run `step` through the fair queue while the leader lease is valid, and return its result.

    Raises Unavailable if leadership has ended.
    """
    shell = streams.schedulers.shell
    if not await shell.lease.wait():
        raise Unavailable("the leadership has ended; nothing was done")
    if shell.fair_queue.can_run_now():
        return _run_as_leader(streams, step)
    outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()

    def taken() -> bool:
        try:
            outcome.set_result(_run_as_leader(streams, step))
        except Exception as error:
            outcome.set_exception(error)
        return True

    await shell.fair_queue.take(taken)
    return outcome.result()


def _run_as_leader[T](streams: Streams, step: Callable[[], T]) -> T:
    shell = streams.schedulers.shell
    if not shell.lease.is_valid():
        # The lease expired while the call was queued.
        raise Unavailable("this master cannot confirm its leadership; nothing was done")
    try:
        return step()
    finally:
        shell.rearm()


def _dispatch(streams: Streams, link: int, call: Call) -> bool:
    return streams.schedulers.handle_call(link, call)


def _handle_call(streams: Streams, call: Call, caller: Caller, stream_id: str | None) -> int:
    """Validate a call's stream, pass the call to the core and return the HTTP status."""
    link = _require_link(streams, call, caller, stream_id)
    # mesos-py clients receive rejections on the stream, as for all other calls.
    if call.type == Call.UPDATE_FRAMEWORK and not link.event_format.extensions:
        shell = streams.schedulers.shell
        if streams.throttle is not None:
            streams.throttle.require_slot(link.number)
        shell.core.change_framework(call.framework_id.value, call.update_framework, shell.now())
        return 200
    if not _dispatch(streams, link.number, call):
        raise Unavailable("the call failed; see the master's log")
    return 202


def _require_link(
    streams: Streams, call: Call, caller: Caller, stream_id: str | None
) -> SchedulerLink:
    """Return the calling framework's link, after checking the principal and stream ID."""
    framework_id, principal = call.framework_id.value, caller.principal
    framework = streams.schedulers.shell.core.cluster.frameworks.get(framework_id)
    is_foreign = framework is not None and principal not in (None, framework.info.principal)
    if framework is None or (is_foreign and not Visibility(caller).framework(framework.info)):
        raise InvalidValue("framework_id", framework_id, "is not a known framework")
    if is_foreign:
        reason = (
            f"belongs to {framework.info.principal!r}, not to the authenticated principal "
            f"{principal!r}"
        )
        raise InvalidValue("framework_id", framework_id, reason)
    if framework.link is None:
        raise HttpRefusal(403, f"framework_id: {framework_id!r}: is not subscribed")
    if stream_id is None:
        raise InvalidValue(STREAM_ID, "", "is missing")
    link = streams.schedulers.links.get(framework.link)
    if not isinstance(link, SchedulerLink) or link.stream_id != stream_id:
        raise InvalidValue(STREAM_ID, stream_id, "does not match the framework's stream")
    return link
