"""Legacy (v0) endpoints for weights, quota, teardown, reservations, volumes and maintenance.

Each request is translated into a v1 operator call.
"""

from __future__ import annotations

import json
import urllib.parse
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final

from aiohttp import web
from google.protobuf.message import Message

from master.api.http.leader import require_operator
from master.api.http.operator import BodyReader, execute
from master.api.operator.service import OperatorService
from master.api.server import LeaderState
from mesos_py.errors import InvalidValue
from mesos_py.http import access
from mesos_py.http.access import caller_of
from mesos_py.http.error_responses import not_allowed
from mesos_py.http.jsonpb import as_object, from_object
from mesos_py.http.media import Media
from mesos_py.http.pages import json_answer
from mesos_py.http.server import Routes
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import quota_pb2 as qt
from mesos_py.v1 import types_pb2 as pb

Call: Final = op.Call
# Handles a request using the current term's operator service.
type Handler = Callable[[web.Request, OperatorService], Awaitable[web.Response]]


class V0Calls:
    """Handlers that translate v0 requests into v1 operator calls."""

    def __init__(self, leader_state: LeaderState, body: BodyReader) -> None:
        self._leader_state = leader_state
        self._body = body

    def add_to(self, routes: Routes) -> None:
        """Register the v0 operator routes."""
        rows: dict[str, dict[str, Handler]] = {
            "/weights": {"GET": self.get_weights, "PUT": self.put_weights},
            "/quota": {
                "GET": self.get_quota,
                "POST": self.set_quota,
                "DELETE": self.remove_quota,
            },
            "/teardown": {"POST": self.teardown},
            "/reserve": {"POST": self.reserve},
            "/unreserve": {"POST": self.unreserve},
            "/create-volumes": {"POST": self.create_volumes},
            "/destroy-volumes": {"POST": self.destroy_volumes},
            "/maintenance/schedule": {"GET": self.get_schedule, "POST": self.update_schedule},
            "/maintenance/status": {"GET": self.get_status},
            "/machine/down": {"POST": self.machine_down},
            "/machine/up": {"POST": self.machine_up},
        }
        for path, handlers in rows.items():
            routes.add(path, self._by_method(handlers), access=access.OPERATOR)

    def _by_method(self, handlers: dict[str, Handler]) -> Callable[..., Awaitable[web.Response]]:
        async def answer(request: web.Request) -> web.Response:
            handler = handlers.get("GET" if request.method == "HEAD" else request.method)
            operator = require_operator(self._leader_state, request)
            if handler is None:
                raise not_allowed(request.method, *handlers)
            return await handler(request, operator)

        return answer

    # --- Weights and quota -----------------------------------------------------------------------

    async def get_weights(self, request: web.Request, operator: OperatorService) -> web.Response:
        found = await operator.answer(Call(type=Call.GET_WEIGHTS), caller_of(request))
        return _json_response(request, found.get_weights.weight_infos)

    async def put_weights(self, request: web.Request, operator: OperatorService) -> web.Response:
        given = _parse_array(await self._body(request))
        payload = from_object(Call.UpdateWeights, {"weight_infos": given})
        return await _execute(
            request, operator, Call(type=Call.UPDATE_WEIGHTS, update_weights=payload)
        )

    async def get_quota(self, request: web.Request, operator: OperatorService) -> web.Response:
        found = await operator.answer(Call(type=Call.GET_QUOTA), caller_of(request))
        return _json_response(request, found.get_quota.status)

    async def set_quota(self, request: web.Request, operator: OperatorService) -> web.Response:
        payload = Media.JSON.loads(qt.QuotaRequest, await self._body(request))
        call = Call.SetQuota(quota_request=payload)
        return await _execute(request, operator, Call(type=Call.SET_QUOTA, set_quota=call))

    async def remove_quota(self, request: web.Request, operator: OperatorService) -> web.Response:
        role = request.rel_url.path.partition("/quota")[2].strip("/")
        call = Call.RemoveQuota(role=role)
        return await _execute(request, operator, Call(type=Call.REMOVE_QUOTA, remove_quota=call))

    # --- Frameworks and machines -----------------------------------------------------------------

    async def teardown(self, request: web.Request, operator: OperatorService) -> web.Response:
        (given,) = _parse_form(await self._body(request), "frameworkId")
        payload = Call.Teardown(framework_id=pb.FrameworkID(value=given))
        return await _execute(request, operator, Call(type=Call.TEARDOWN, teardown=payload))

    # --- Reservations and volumes ----------------------------------------------------------------

    async def reserve(self, request: web.Request, operator: OperatorService) -> web.Response:
        payload = from_object(Call.ReserveResources, await self._parse_resources_form(request))
        return await _execute(
            request, operator, Call(type=Call.RESERVE_RESOURCES, reserve_resources=payload)
        )

    async def unreserve(self, request: web.Request, operator: OperatorService) -> web.Response:
        payload = from_object(Call.UnreserveResources, await self._parse_resources_form(request))
        return await _execute(
            request, operator, Call(type=Call.UNRESERVE_RESOURCES, unreserve_resources=payload)
        )

    async def create_volumes(self, request: web.Request, operator: OperatorService) -> web.Response:
        payload = from_object(
            Call.CreateVolumes, await self._parse_resources_form(request, "volumes")
        )
        return await _execute(
            request, operator, Call(type=Call.CREATE_VOLUMES, create_volumes=payload)
        )

    async def destroy_volumes(
        self, request: web.Request, operator: OperatorService
    ) -> web.Response:
        payload = from_object(
            Call.DestroyVolumes, await self._parse_resources_form(request, "volumes")
        )
        return await _execute(
            request, operator, Call(type=Call.DESTROY_VOLUMES, destroy_volumes=payload)
        )

    async def _parse_resources_form(
        self, request: web.Request, field: str = "resources"
    ) -> dict[str, Any]:
        """Parse the agent ID and the resource list from a form body."""
        agent_id, text = _parse_form(await self._body(request), "slaveId", field)
        return {"agent_id": {"value": agent_id}, field: _parse_array(text.encode(), field)}

    async def get_schedule(self, request: web.Request, operator: OperatorService) -> web.Response:
        found = await operator.answer(Call(type=Call.GET_MAINTENANCE_SCHEDULE), caller_of(request))
        return _json_response(request, found.get_maintenance_schedule.schedule)

    async def update_schedule(
        self, request: web.Request, operator: OperatorService
    ) -> web.Response:
        call = Call(type=Call.UPDATE_MAINTENANCE_SCHEDULE)
        schedule = call.update_maintenance_schedule.schedule
        schedule.CopyFrom(Media.JSON.loads(type(schedule), await self._body(request)))
        return await _execute(request, operator, call)

    async def get_status(self, request: web.Request, operator: OperatorService) -> web.Response:
        found = await operator.answer(Call(type=Call.GET_MAINTENANCE_STATUS), caller_of(request))
        return _json_response(request, found.get_maintenance_status.status)

    async def machine_down(self, request: web.Request, operator: OperatorService) -> web.Response:
        machines = _parse_array(await self._body(request))
        payload = from_object(Call.StartMaintenance, {"machines": machines})
        return await _execute(
            request, operator, Call(type=Call.START_MAINTENANCE, start_maintenance=payload)
        )

    async def machine_up(self, request: web.Request, operator: OperatorService) -> web.Response:
        machines = _parse_array(await self._body(request))
        payload = from_object(Call.StopMaintenance, {"machines": machines})
        return await _execute(
            request, operator, Call(type=Call.STOP_MAINTENANCE, stop_maintenance=payload)
        )


def _parse_form(data: bytes, *names: str) -> list[str]:
    """Return the named fields of a form body. Raises InvalidValue if one is missing."""
    form = urllib.parse.parse_qs(data.decode("utf-8", "replace"))
    for name in names:
        if name not in form:
            raise InvalidValue(name, "", "is missing from the form body")
    return [form[name][-1] for name in names]


def _parse_array(data: bytes, field: str = "body") -> list[Any]:
    """Parse a JSON array. Raises InvalidValue naming `field`."""
    try:
        content = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise InvalidValue(field, data[:100], f"is not valid JSON: {error}") from None
    if not isinstance(content, list):
        raise InvalidValue(field, data[:100], "must be a JSON array")
    return content


async def _execute(request: web.Request, operator: OperatorService, call: op.Call) -> web.Response:
    """Execute a mutating call and return its empty HTTP response."""
    return await execute(operator, call, Media.JSON, caller_of(request))


def _json_response(request: web.Request, found: Message | Iterable[Message]) -> web.Response:
    shape: Any = as_object(found) if isinstance(found, Message) else list(map(as_object, found))
    return json_answer(request, shape)
