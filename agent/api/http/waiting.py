"""The HTTP server of an agent that cannot start yet, so that monitoring can tell why."""

from __future__ import annotations

from aiohttp import web

from mesos_py.http import access
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.http.server import HttpServer, Routes
from mesos_py.security.guard import Guard
from mesos_py.telemetry import prometheus
from mesos_py.telemetry.metrics import Metrics


def waiting_server(reason: str, metrics: Metrics, guard: Guard) -> HttpServer:
    """Create a server that serves `/metrics`, and answers `/health` with 503 and `reason`."""

    async def health(_: web.Request) -> web.StreamResponse:
        raise HttpRefusal(503, f"The agent is waiting to start: {reason}")

    async def render() -> bytes:
        return metrics.render()

    routes = Routes()
    routes.add("/health", health, access=access.PUBLIC)
    routes.add(prometheus.PATH, prometheus.answering(render), exact=True, access=access.METRICS)
    return HttpServer(routes, guard=guard)
