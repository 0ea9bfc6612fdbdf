"""The Prometheus `/metrics` endpoint."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from aiohttp import web

from mesos_py.http import access
from mesos_py.http.server import HttpServer, Routes
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import CONTENT_TYPE

log = logs.get("metrics")

PATH: Final = "/metrics"
type Render = Callable[[], Awaitable[bytes]]


def mount(app: web.Application, render: Render) -> None:
    """Register GET /metrics on `app`. Each request calls `render`."""
    app.router.add_get(PATH, answering(render))


def answering(render: Render) -> Callable[[web.Request], Awaitable[web.Response]]:
    """Return a `/metrics` request handler that rejects methods other than GET and HEAD."""

    async def answer(request: web.Request) -> web.Response:
        if request.method not in ("GET", "HEAD"):
            reason = f"method: {request.method!r}: must be GET, HEAD\n"
            return web.Response(status=405, text=reason, headers={"Allow": "GET, HEAD"})
        try:
            text = await render()
        except Exception as error:
            log.exception("failed to collect metrics")
            return web.Response(status=500, text=f"{type(error).__name__}: {error}\n")
        return web.Response(body=text, headers={"Content-Type": CONTENT_TYPE})

    return answer


class MetricsServer:
    """A standalone HTTP server for `/metrics`."""

    def __init__(self, render: Render, guard: Guard | None = None) -> None:
        routes = self._routes = Routes()
        routes.add(PATH, answering(render), exact=True, access=access.METRICS)
        self._server = HttpServer(routes, guard=guard)
        self.port = 0

    @classmethod
    def per_caller(
        cls, render: Callable[[Caller], Awaitable[bytes]], guard: Guard
    ) -> MetricsServer:
        """Create a server that renders the metrics separately for each caller."""

        async def page(caller: Caller = UNRESTRICTED) -> bytes:
            return await render(caller)

        async def answer(request: web.Request) -> web.Response:
            return await answering(partial(page, access.caller_of(request)))(request)

        server = cls(page, guard)
        server._routes.add(PATH, answer, exact=True, access=access.METRICS)
        return server

    async def start(self, ip: str, port: int) -> int:
        """Start listening and return the port. Port 0 picks a free one. Raises PortInUse."""
        self.port = await self._server.start(ip, port, "metrics-port")
        log.info("serving metrics", ip=ip, port=self.port)
        return self.port

    async def close(self) -> None:
        await self._server.close()
