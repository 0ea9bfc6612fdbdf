"""The master's HTTP server and route table, on leaders and standbys alike."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from aiohttp import web

from master.api.http.jobs import JobsApi
from master.api.http.leader import redirect
from master.api.http.marathon.routes import MarathonApi
from master.api.http.operator_routes import add_operator_routes
from master.api.http.scheduler import SchedulerApi
from master.api.server import LeaderState
from master.console.server import Console
from mesos_py.http.access import PUBLIC, Access
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.http.server import HttpServer, Limits, Routes, as_json, empty
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm
from mesos_py.version import MESOS_VERSION, VERSION

_MAX_HEALTH_WAIT_S: Final = 1.0


class MasterHttpServer:
    """The server for all of the master's HTTP endpoints."""

    def __init__(
        self,
        leader_state: LeaderState,
        limits: Limits,
        guard: Guard | None = None,
        *,
        heartbeat_after_event: bool = False,
    ) -> None:
        """Register the scheduler, jobs, Marathon, console, health, version and redirect routes."""
        self.routes = Routes("master")
        self.server = HttpServer(self.routes, limits, guard)
        self._leader_state = leader_state
        # A future that completes when the master has finished starting.
        self.starting: asyncio.Future[None] | None = None
        scheduler = SchedulerApi(
            self.server, leader_state, heartbeat_after_event=heartbeat_after_event
        )
        self.routes.add("/api/v1/scheduler", scheduler.answer, access=Access(Realm.HTTP_FRAMEWORKS))
        JobsApi(self.server, leader_state).add_to(self.routes)
        MarathonApi(self.server, leader_state).add_to(self.routes)
        self.console = Console(leader_state, self.server.body, self.server.guard)
        self.console.add_to(self.routes)
        self.routes.add("/health", self._health, access=PUBLIC)
        self.routes.add("/version", _version, access=PUBLIC)
        self.routes.add("/redirect", self._redirect, exact=True, access=PUBLIC)

    def add_operator_routes(
        self, flags: Mapping[str, str], render: Callable[[Caller], Awaitable[bytes]]
    ) -> None:
        """Register the operator routes; `render` produces the Prometheus page."""
        add_operator_routes(self.routes, self._leader_state, self.server.body, flags, render)

    async def _redirect(self, _: web.Request) -> web.StreamResponse:
        """Redirect to the leading master, even if that is this one."""
        leader = self._leader_state.http_leader()
        if leader is None:
            raise HttpRefusal(503, "No leader elected")
        raise redirect(leader, "")

    async def _health(self, _: web.Request) -> web.StreamResponse:
        # Wait for startup, because clients take the first response to mean that a standalone master
        # accepts calls.
        if self.starting is not None:
            await asyncio.wait([self.starting], timeout=_MAX_HEALTH_WAIT_S)
        state = self._leader_state
        if state.registry_error and state.detected in (None, state.own):
            raise HttpRefusal(503, "The registry cannot be written; see the master's log")
        return empty(200)


async def _version(_: web.Request) -> web.StreamResponse:
    # Clients parse `version` numerically to detect Mesos features.
    return as_json(
        {
            "build_date": "",
            "build_time": 0.0,
            "build_user": "",
            "mesos_py_version": VERSION,
            "version": MESOS_VERSION,
        }
    )
