"""The /v2 and /ping routes."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from master.api.http.marathon.events import EventStreams
from master.api.http.marathon.info import server_info
from master.api.http.marathon.proxy import LeaderProxy, resolve_location
from master.api.http.marathon.replies import Budget, sending
from master.api.server import LeaderState
from master.jobs.host import JobHost, realm_for
from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue, MesosPyError, Unavailable
from mesos_py.http.access import PUBLIC, Access, caller_of
from mesos_py.http.error_responses import HttpRefusal, not_allowed, status_of
from mesos_py.http.server import HttpServer, Routes, as_json, text
from mesos_py.http.stream import cutter
from mesos_py.model.job_requests import AFTER, MAX_BODY_BYTES, raw_request
from mesos_py.v1.jobs_pb2 import Request

MAX_UNSENT_BYTES: Final = 256 * 1024 * 1024
_METHODS: Final = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE")
_REPEATABLE: Final = ("embed", "event_type", "status", "status[]")
_HEADERS: Final = {
    "Cache-Control": "no-cache, no-store, must-revalidate",
    "Pragma": "no-cache",
    "Expires": "0",
    "X-Content-Type-Options": "nosniff",
}


class MarathonApi:
    """The HTTP transport of the Marathon API. Standbys proxy to the leader."""

    def __init__(self, server: HttpServer, leader_state: LeaderState) -> None:
        self._server = server
        self._guard = server.guard
        self._leader_state = leader_state
        self._proxy = LeaderProxy(server.guard, leader_state)
        self._memory = Budget(MAX_UNSENT_BYTES, "bytes of unsent replies")
        self._events = EventStreams(self._memory)

    def add_to(self, routes: Routes) -> None:
        """Register the routes."""
        read, write = realm_for(self._guard, "GET"), realm_for(self._guard, "POST")
        required = Access(read, write_realm=write, identify=self._proxy.identify)
        # Traefik and other go-marathon clients prepend "/marathon" when they authenticate with a
        # token.
        for prefix in ("", "/marathon"):
            routes.add(f"{prefix}/v2", self._answer, access=required, refuse=self._refuse)
            routes.add(f"{prefix}/ping", self._ping, exact=True, access=PUBLIC, refuse=self._refuse)

    async def _ping(self, request: web.Request) -> web.StreamResponse:
        if request.method not in ("GET", "HEAD"):
            raise not_allowed(request.method, "GET", "HEAD")
        self._require_leader()
        if request.headers.get("Accept", "").startswith("application/json"):
            return self._json("pong")
        return text(200, "pong", self._headers())

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        if request.method not in _METHODS:
            raise not_allowed(request.method, *_METHODS)
        forwarded = _translate(request, await self._server.body(request, MAX_BODY_BYTES))
        leader, jobs = self._require_leader(), self._leader_state.jobs
        if jobs is None:
            return await self._proxy.forward(request, forwarded.body, leader)
        match forwarded.method, forwarded.path:
            case "GET", "/v2/leader":
                return self._json({"leader": str(leader)})
            case "GET", "/v2/info":
                is_ha = self._leader_state.detected is not None
                return self._json(server_info(leader, self._guard.identity.scheme, is_ha=is_ha))
            case "GET", "/v2/events":
                return await self._stream(jobs, request, forwarded)
        return await self._forward(jobs, request, forwarded)

    async def _stream(
        self, jobs: JobHost, request: web.Request, poll: Request
    ) -> web.StreamResponse:
        # Also close the stream if the proxying standby's certificate is revoked. The HTTP server
        # watches only the original client's credentials.
        untrack = self._guard.track(self._proxy.connection_of(request), lambda _: cutter(request)())
        try:
            return await self._events.serve(jobs, request, poll, self._headers())
        finally:
            untrack()

    async def _forward(
        self, jobs: JobHost, request: web.Request, forwarded: Request
    ) -> web.StreamResponse:
        reply = await jobs.forward(caller_of(request), forwarded)
        headers = {"Content-Type": "application/json", **self._headers(), **reply.headers}
        response, body = web.StreamResponse(status=reply.status, headers=headers), reply.body
        # Release `reply` before the slow write. It is part of a larger batch from the job
        # scheduler, and would keep that whole batch in memory.
        del reply
        response.content_length = len(body)
        resolve_location(request, response)
        async with sending(request, response) as write:
            with self._memory.hold(request, len(body)):
                await write(body)
        return response

    def _leader(self) -> Address | None:
        state = self._leader_state
        return state.other_leader_http() if state.jobs is None else state.own_http

    def _require_leader(self) -> Address:
        if (leader := self._leader()) is None:
            raise Unavailable("no leader is elected and ready")
        return leader

    def _headers(self) -> dict[str, str]:
        if (leader := self._leader()) is None:
            return _HEADERS
        return {**_HEADERS, "X-Marathon-Leader": f"{self._guard.identity.scheme}://{leader}"}

    def _json(self, content: object) -> web.Response:
        response = as_json(content)
        response.headers.update(self._headers())
        return response

    def _refuse(self, error: MesosPyError) -> web.Response:
        response = self._json({"message": error.message})
        response.set_status(status_of(error))
        if isinstance(error, HttpRefusal):
            response.headers.update(error.headers)
        return response


def _translate(request: web.Request, body: bytes) -> Request:
    """Build the request for the job scheduler. Raises InvalidValue."""
    query: dict[str, str] = {}
    for name, value in request.query.items():
        if name in query and name in _REPEATABLE:
            query[name] += f",{value}"
        elif query.setdefault(name, value) != value:
            raise InvalidValue("query", name, "is given more than once")
    # AFTER is not a Marathon parameter. Only the master's own long polls may set it.
    query.pop(AFTER, None)
    parts = [part for part in request.path.split("/") if part]
    path = "/" + "/".join(parts[parts.index("v2") :])
    method = "GET" if request.method == "HEAD" else request.method
    forwarded = raw_request(method, path, query, body)
    forwarded.accept = request.headers.get("Accept", "").encode(errors="replace").decode()
    return forwarded
