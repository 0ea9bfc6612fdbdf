"""Serve the gRPC methods Execute and CallJobs as JSON over HTTP/1.1, on the gRPC port.

The calls go to the gRPC handlers, so both encodings have the same logins, permissions and errors.
"""

from __future__ import annotations

import json
from functools import partial
from typing import Any, Final, NoReturn

import grpc
from aiohttp import web

from master.api.http2.calls import Context
from master.api.http2.connection import peer_of
from master.api.server import OperatorRouter
from mesos_py.http import access, jsonpb
from mesos_py.http.error_responses import HttpRefusal, not_allowed
from mesos_py.http.server import Answer, HttpServer, Routes
from mesos_py.model.job_requests import MAX_BODY_BYTES
from mesos_py.security.caller import Caller
from mesos_py.security.grpc_calls import require_caller
from mesos_py.security.guard import Guard, Realm, peer_chain
from mesos_py.transport import json_calls, rpc
from mesos_py.v1 import jobs_pb2, operator_pb2

# A larger response is sent as protobuf, because converting it would stall the event loop.
MAX_CONVERTED_BYTES: Final = 32 * 1024
# A client sends a larger request over gRPC, for the same reason.
_MAX_QUERY_BYTES: Final = 64 * 1024


class _Aborted(Exception):
    def __init__(self, body: bytes) -> None:
        super().__init__()
        self.body = body


class _Context(Context):
    async def abort(
        self,
        code: grpc.StatusCode,
        details: str = "",
        trailing_metadata: tuple[tuple[str, str | bytes], ...] = (),
    ) -> NoReturn:
        error = json.loads(dict(trailing_metadata).get(rpc.ERROR_KEY, "{}"))
        raise _Aborted(json.dumps(error | {"message": details}).encode())


class JsonCalls:
    """The routes for JSON calls. `server` has no other routes, and does not listen itself."""

    def __init__(self, router: OperatorRouter, guard: Guard) -> None:
        self._router, self._guard = router, guard
        # `_admit` and the gRPC handlers authenticate, so the HTTP server sees an anonymous caller.
        anyone = access.Access(
            None, identify=lambda request, _: Caller(guard.policy, peer=request.remote or "")
        )
        routes = Routes()
        routes.add(
            json_calls.EXECUTE_PATH, partial(_answer, self._execute), exact=True, access=anyone
        )
        routes.add(
            json_calls.JOBS_PATH, partial(_answer, self._call_jobs), exact=True, access=anyone
        )
        self.server = HttpServer(routes, guard=guard)

    async def _admit(self, request: web.Request, *, for_jobs: bool = False) -> Any:
        """Authenticate a request before its body is read, and return its gRPC context."""
        if request.method != "POST":
            raise not_allowed(request.method, "POST")
        # Browsers send this header with every POST. They cannot make gRPC calls either.
        if "Origin" in request.headers:
            raise HttpRefusal(403, "this port does not serve browsers")
        if (transport := request.transport) is None:
            raise ConnectionResetError
        authorization = request.headers.get("Authorization")
        context: Any = _Context(peer_of(transport), authorization, peer_chain(transport))
        await require_caller(self._guard, Realm.OPERATOR, context, for_jobs=for_jobs)
        return context

    async def _execute(self, request: web.Request) -> web.Response:
        context = await self._admit(request)
        call = jsonpb.loads(operator_pb2.Call, await self.server.body(request, _MAX_QUERY_BYTES))
        response = await self._router.Execute(call, context)
        if len(encoded := response.SerializeToString()) > MAX_CONVERTED_BYTES:
            return _reply(200, json_calls.PROTOBUF, encoded)
        return _reply(200, json_calls.JSON, json.dumps(json_calls.object_of(response)).encode())

    async def _call_jobs(self, request: web.Request) -> web.Response:
        context = await self._admit(request, for_jobs=True)
        # The limit leaves room for base64.
        call = jsonpb.loads(jobs_pb2.Request, await self.server.body(request, 2 * MAX_BODY_BYTES))
        response = await self._router.CallJobs(call, context)
        return _reply(response.status, json_calls.JSON, response.body)


async def _answer(handler: Answer, request: web.Request) -> web.StreamResponse:
    try:
        return await handler(request)
    except _Aborted as aborted:
        return _reply(400, json_calls.ERROR, aborted.body)


def _reply(status: int, kind: str, body: bytes) -> web.Response:
    return web.Response(status=status, body=body, headers={json_calls.KIND_HEADER: kind})
