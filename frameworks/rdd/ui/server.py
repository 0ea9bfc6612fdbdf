"""The HTTP server of the driver's status page.

The socket listens from the start, but aiohttp is loaded only on the first connection, so an unused
page costs nothing.
"""

from __future__ import annotations

import asyncio
import dataclasses
import hmac
import secrets
import selectors
import socket
import threading
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from frameworks.rdd import properties
from frameworks.rdd.core.views import View
from frameworks.rdd.ui.pages import html
from mesos_py.base.address import is_loopback
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security import own_account
from mesos_py.telemetry import logs

if TYPE_CHECKING:
    from aiohttp import web

log = logs.get("rdd.page")

# Additional ports to try if the first is in use, as in Spark.
PORT_RETRIES: Final = 16
# Forbid scripts, external resources and framing.
HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; "
    "frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}


class StatusServer:
    """The status page server. Port 0 picks a free port; `url` is None unless it is listening.

    A `private` page has a random token in its URL. It has no TLS, so a `host` other than loopback
    raises InvalidValue.
    """

    def __init__(self, title: str, host: str, port: int, *, private: bool = False) -> None:
        if private and not is_loopback(host):
            reason = "must be a loopback address on a secure cluster; use an SSH tunnel"
            raise InvalidValue(properties.UI_HOST.name, host, reason)
        self._prefix = f"/{secrets.token_hex(16)}" if private else ""
        self._title = title
        self._host = host
        self._port = port
        self._socket: socket.socket | None = None
        self._thread: threading.Thread | None = None
        self._wake: tuple[socket.socket, socket.socket] | None = None
        self._stopping = threading.Lock()
        self._view: Callable[[], View] | None = None
        self.url: str | None = None

    def start(self, view: Callable[[], View]) -> None:
        """Start listening. `view` must be thread-safe and may raise MesosPyError."""
        self._view = view
        self._socket = self._listen()
        if self._socket is None:
            return
        port = self._socket.getsockname()[1]
        shown = f"[{self._host}]" if ":" in self._host else self._host
        self.url = f"http://{shown}:{port}{self._prefix}"
        self._wake = socket.socketpair()
        self._thread = threading.Thread(target=self._run, name="rdd page", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop the server. Idempotent and thread-safe."""
        with self._stopping:
            if self._thread is None or self._wake is None or self._socket is None:
                return
            self._wake[1].close()
            self._thread.join()
            self._wake[0].close()
            self._socket.close()
            self._thread = None

    # --- Server thread ---------------------------------------------------------------------------

    def _run(self) -> None:
        assert self._socket is not None
        assert self._wake is not None
        try:
            with selectors.DefaultSelector() as selector:
                selector.register(self._socket, selectors.EVENT_READ)
                selector.register(self._wake[0], selectors.EVENT_READ)
                ready = {key.fileobj for key, _ in selector.select()}
            if self._wake[0] not in ready:
                asyncio.run(self._serve(self._socket, self._wake[0]))
        except Exception:
            # Jobs continue without the page.
            log.exception("status page failed")

    async def _serve(self, listening: socket.socket, wake: socket.socket) -> None:
        from aiohttp import web

        @web.middleware
        async def admit(
            request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
        ) -> web.StreamResponse:
            given = request.raw_path[: len(self._prefix)].encode(errors="replace")
            if not hmac.compare_digest(given, self._prefix.encode()):
                raise web.HTTPForbidden(text="use the URL in SparkContext.uiWebUrl\n")
            if not self._prefix and is_loopback(self._host):
                ends = map(request.get_extra_info, ("peername", "sockname"))
                if not own_account.is_own(*ends):
                    raise web.HTTPForbidden(text="this page serves only the driver's account\n")
            return await handler(request)

        app = web.Application(middlewares=[admit])
        if self._prefix:
            # The router's comparisons are not constant-time, so it must not know the token.
            app.router.add_get("/{token}", self._page)
            app.router.add_get("/{token}/", self._page)
            app.router.add_get("/{token}/api", self._api)
            app.router.add_get("/{token}/api/{part}", self._api)
        else:
            app.router.add_get("/", self._page)
            app.router.add_get("/api", self._api)
            app.router.add_get("/api/{part}", self._api)
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
        await runner.setup()
        try:
            await web.SockSite(runner, listening).start()
            loop = asyncio.get_running_loop()
            over = asyncio.Event()
            loop.add_reader(wake, over.set)
            await over.wait()
            loop.remove_reader(wake)
        finally:
            await runner.cleanup()

    async def _page(self, _: web.Request) -> web.Response:
        from aiohttp import web

        view = await self._now()
        return web.Response(
            text=html(self._title, view, self._prefix), content_type="text/html", headers=HEADERS
        )

    async def _api(self, request: web.Request) -> web.Response:
        from aiohttp import web

        whole = dataclasses.asdict(await self._now())
        part = request.match_info.get("part")
        if part is None:
            return web.json_response(whole, headers=HEADERS)
        if part not in whole:
            known = ", ".join(whole)
            return web.json_response({"error": f"{part}: not found; known: {known}"}, status=404)
        return web.json_response(whole[part], headers=HEADERS)

    async def _now(self) -> View:
        from aiohttp import web

        assert self._view is not None
        try:
            return await asyncio.to_thread(self._view)
        except MesosPyError as error:
            raise web.HTTPServiceUnavailable(text=str(error)) from error

    def _listen(self) -> socket.socket | None:
        more = PORT_RETRIES if self._port else 0
        for port in range(self._port, min(self._port + more, 65535) + 1):
            try:
                return socket.create_server(
                    (self._host, port),
                    family=socket.AF_INET6 if ":" in self._host else socket.AF_INET,
                )
            except OSError as error:
                last = error
        log.warning("cannot serve status page", host=self._host, port=self._port, error=str(last))
        return None
