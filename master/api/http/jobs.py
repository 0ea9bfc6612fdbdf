"""The /jobs/v1 routes, which the leader forwards to the job scheduler."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from master.api.http.leader import not_leading, require_jobs
from master.api.server import LeaderState
from master.jobs.host import realm_for
from mesos_py.errors import InvalidValue, MesosPyError, NotLeader
from mesos_py.http import access
from mesos_py.http.error_responses import HttpRefusal, not_allowed
from mesos_py.http.server import HttpServer, Routes, refusal
from mesos_py.model.job_requests import MAX_BODY_BYTES, PREFIX, error_response, raw_request
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Realm, peer_chain
from mesos_py.v1.jobs_pb2 import Response

_METHODS: Final = ("GET", "POST", "DELETE")
_HEADERS: Final = {
    "Content-Type": "application/json",
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
}


class JobsApi:
    """The HTTP transport of the jobs API. Standbys redirect to the leader."""

    def __init__(self, server: HttpServer, leader_state: LeaderState) -> None:
        self._server = server
        self._leader_state = leader_state

    def add_to(self, routes: Routes) -> None:
        """Register the routes."""
        required = access.Access(
            realm_for(self._server.guard, "GET"),
            write_realm=realm_for(self._server.guard, "POST"),
            identify=self._identify,
        )
        routes.add(PREFIX, self._answer, access=required, refuse=_refuse)

    def _identify(self, request: web.Request, realm: Realm | None) -> Caller:
        """Identify the caller as other routes do, but also accept a job token."""
        guard, header = self._server.guard, request.headers.get("Authorization")
        certificate = peer_chain(request.transport) if guard.tls is not None else None
        try:
            return guard.caller(realm, header, certificate, request.remote or "", for_jobs=True)
        except NotLeader:
            raise not_leading(self._leader_state, request) from None

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        jobs = require_jobs(self._leader_state, request)
        if request.method not in _METHODS:
            raise not_allowed(request.method, *_METHODS)
        query: dict[str, str] = {}
        for name, value in request.query.items():
            if name in query:
                raise InvalidValue("query", name, "is given more than once")
            query[name] = value
        body = await self._server.body(request, MAX_BODY_BYTES)
        # Remove repeated and trailing slashes, as the router did when it matched this path.
        path = "".join(f"/{part}" for part in request.path.split("/") if part)
        forwarded = raw_request(request.method, path.removeprefix("/master"), query, body)
        return _as_http(await jobs.forward(access.caller_of(request), forwarded))


def _refuse(error: MesosPyError) -> web.Response:
    response = _as_http(error_response(error))
    if isinstance(error, HttpRefusal):
        response.headers.update(error.headers)
    return response if response.status >= 400 else refusal(error)


def _as_http(response: Response) -> web.Response:
    return web.Response(status=response.status, body=response.body, headers=_HEADERS)
