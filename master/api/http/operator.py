"""The Mesos v1 operator API (POST /api/v1), backed by OperatorService."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

from master.api.http import responses
from master.api.http.coalescing import Coalescer
from master.api.http.event_stream import subscribe
from master.api.http.files import MasterFiles
from master.api.http.leader import require_operator
from master.api.operator.call_table import CALLS, spec_of
from master.api.operator.service import OperatorService
from master.api.operator.visibility import Visibility
from master.api.server import LeaderState
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound
from mesos_py.http.access import caller_of
from mesos_py.http.error_responses import HttpRefusal, not_allowed
from mesos_py.http.media import Media, accepted_media, content_media
from mesos_py.http.server import empty
from mesos_py.security.caller import Caller
from mesos_py.v1 import agent_operator_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

Call: Final = op.Call
type BodyReader = Callable[[web.Request], Awaitable[bytes]]
# Supplies the values for GET_METRICS, under their Mesos names.
type MetricsSource = Callable[[Caller], dict[str, float]]

_FILE_HANDLERS: Final = {
    Call.LIST_FILES: MasterFiles.list_files,
    Call.READ_FILE: MasterFiles.read_file,
}


class OperatorApi:
    """The handler for POST /api/v1."""

    def __init__(
        self, leader_state: LeaderState, body: BodyReader, stats: MetricsSource, files: MasterFiles
    ) -> None:
        self._leader_state = leader_state
        self._body = body
        self._read_metrics = stats
        self._files = files
        self._coalescer = Coalescer()

    async def answer(self, request: web.Request) -> web.StreamResponse:
        """Handle an operator call. Raises MesosPyError if it is rejected."""
        require_operator(self._leader_state, request)
        if request.method != "POST":
            raise not_allowed(request.method, "POST")
        media = content_media(request.headers)
        data = await self._body(request)
        call = read_call(media, data)
        file_call = read_files_call(media, data, call)
        accepted = accepted_media(request.headers)
        caller = caller_of(request)
        spec = spec_of(call)
        if spec.served_by_http:
            # Authorize here, because this call bypasses `OperatorService`, which authorizes the
            # others.
            spec.requires(caller, call)
        if file_call is not None:
            handler = _FILE_HANDLERS[call.type]
            return _with_body(accepted.dumps(handler(self._files, file_call)), accepted)
        if call.type == Call.GET_METRICS:
            return await _respond(self._metrics(caller), accepted)
        # Leadership may have ended while the body was being read.
        operator = require_operator(self._leader_state, request)
        if call.type == Call.SUBSCRIBE:
            return await subscribe(operator, request, accepted, self._coalescer)
        if spec.large and not (call.HasField("get_tasks") or call.HasField("agent_filter")):
            key = (operator, call.type, accepted, Visibility(caller).key)
            data = await self._coalescer.get(key, lambda: _render(operator, call, accepted, caller))
            return _with_body(data, accepted)
        return await execute(operator, call, accepted, caller)

    def _metrics(self, caller: Caller) -> op.Response:
        stats = sorted(self._read_metrics(caller).items())
        metrics = [pb.Metric(name=name, value=value) for name, value in stats]
        found = op.Response.GetMetrics(metrics=metrics)
        return op.Response(type=op.Response.GET_METRICS, get_metrics=found)


def read_call(media: Media, data: bytes) -> op.Call:
    """Parse a request body. Raises InvalidValue, or HttpRefusal 501 for an unsupported call."""
    call = media.loads(op.Call, data)
    if not call.HasField("type"):
        raise InvalidValue("type", "", "is missing")
    if call.type == Call.UNKNOWN:
        raise HttpRefusal(501, "type: UNKNOWN: is not a valid call")
    if call.type in CALLS and not CALLS[call.type].payload_optional:
        member = Call.Type.Name(call.type).lower()
        given = {field.name for field, _ in call.ListFields()}
        known = Call.DESCRIPTOR.fields_by_name
        if member in known and member not in given:
            raise InvalidValue(member, "", "is missing")
    return call


def read_files_call(media: Media, data: bytes, call: op.Call) -> agent_operator_pb2.Call | None:
    """Re-parse a file call with the agent's identical schema; return None for other calls.

    Raises InvalidValue if the payload is missing.
    """
    if call.type not in _FILE_HANDLERS:
        return None
    found = media.loads(agent_operator_pb2.Call, data)
    member = Call.Type.Name(call.type).lower()
    if not found.HasField("list_files" if member == "list_files" else "read_file"):
        raise InvalidValue(member, "", "is missing")
    return found


async def execute(
    operator: OperatorService, call: op.Call, media: Media, caller: Caller
) -> web.Response:
    """Execute an operator call and build its HTTP response, which is empty for mutations.

    Raises MesosPyError with the status code that Mesos uses.
    """
    try:
        response = await operator.answer(call, caller)
    except MesosPyError as error:
        raise _to_mesos_error(call, error) from None
    if spec_of(call).asynchronous:
        return empty(202)
    return await _respond(response, media)


async def _render(operator: OperatorService, call: op.Call, media: Media, caller: Caller) -> bytes:
    response = await operator.answer(call, caller)
    await responses.as_mesos(response)
    return await responses.encode_body(response, media)


def _to_mesos_error(call: op.Call, error: MesosPyError) -> MesosPyError:
    spec = spec_of(call)
    wrong = isinstance(error, (NotFound, Conflict)) and error.fields.get("registered", True)
    if wrong and spec.errors_as_400:
        return HttpRefusal(400, error.message)
    if isinstance(error, NotFound) and spec.asynchronous:
        return HttpRefusal(400, error.message)
    return error


async def _respond(response: op.Response, media: Media) -> web.Response:
    if response.type == op.Response.DONE:
        return empty(200)
    await responses.as_mesos(response)
    return _with_body(await responses.encode_body(response, media), media)


def _with_body(data: bytes, media: Media) -> web.Response:
    return web.Response(body=data, headers={"Content-Type": media.value})
