"""A local web server that passes the console's requests to the leader with the user's identity.

The browser needs no certificate or token. A random prefix of the path stands in for both: unlike a
cookie, the prefix is not sent to the other servers on 127.0.0.1, such as a forwarded notebook.
"""

from __future__ import annotations

import asyncio
import hmac
import secrets
import socket
from collections.abc import Callable
from typing import Final

import aiohttp
from aiohttp import web

from mesos_py.base.address import Address
from mesos_py.cli.access.local_ports import LOOPBACK
from mesos_py.errors import MesosPyError, Unauthenticated
from mesos_py.security.own_account import is_own
from mesos_py.streams.relay import Detour, Relay
from mesos_py.streams.routes import http_client
from mesos_py.v1.operator_pb2 import Call
from mesos_py.v1.transfer_pb2 import RelayRequest

_REQUEST_HEADERS: Final = ("Accept", "Content-Type", "If-None-Match", "X-Requested-With")
_DROPPED_HEADERS: Final = {"connection", "transfer-encoding"}
_MAX_BODY_BYTES: Final = 32 * 1024 * 1024


class ConsoleProxy:
    """The proxy of one `mesos-py console` command."""

    _http: aiohttp.ClientSession

    def __init__(self, relay: Relay, *, any_user: bool) -> None:
        self._relay = relay
        self._any_user = any_user
        self._secret = secrets.token_hex(16)
        self._leader: Address | None = None

    async def run(self, listening: socket.socket, on_ready: Callable[[str], None]) -> None:
        """Serve until cancelled, and pass the URL to `on_ready`. Raises MesosPyError."""
        master, detour = self._relay.master, Detour(self._relay, RelayRequest())
        app = web.Application(client_max_size=_MAX_BODY_BYTES)
        app.router.add_route("*", r"/{secret:[0-9a-f]+}/ui/{name:(api/)?(\w[\w.-]*)?}", self._serve)
        runner = web.AppRunner(app, handler_cancellation=True, shutdown_timeout=0.1)
        async with http_client(master.identity, master.timeout_s, detour, "master") as self._http:
            try:
                (await self._http.get(await self._url("icon.svg"))).close()
            except aiohttp.ClientError as error:
                raise MesosPyError(f"the master's HTTP server failed: {error}") from None
            await runner.setup()
            try:
                await web.SockSite(runner, listening).start()
                on_ready(f"http://{LOOPBACK}:{listening.getsockname()[1]}/{self._secret}/ui/")
                await asyncio.Event().wait()
            finally:
                await runner.cleanup()

    async def _url(self, name: str) -> str:
        leader = self._leader = self._leader or await self._relay.ask(self._find_leader)
        return f"{self._relay.master.identity.scheme}://{leader}/ui/{name}"

    def _find_leader(self) -> Address:
        master = self._relay.master
        host = master.leader().host
        info = master.execute(Call(type=Call.GET_MASTER)).get_master.master_info
        return Address(host, info.address.port)

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        if not hmac.compare_digest(request.match_info["secret"], self._secret):
            raise web.HTTPNotFound
        # Other users of this host can read the URL in the browser's command line.
        ends = request.get_extra_info("peername"), request.get_extra_info("sockname")
        if not (self._any_user or is_own(*ends)):
            raise web.HTTPForbidden(text="the connection may be another user's; see --any-user")
        response = web.StreamResponse()
        try:
            await self._pass_on(request, response)
        except (MesosPyError, aiohttp.ClientError, OSError) as error:
            self._leader = None
            if not response.prepared:
                raise self._refusal_for(error) from None
            if request.transport is not None:
                # The browser must not take a broken download for a complete one.
                request.transport.abort()
        except asyncio.CancelledError:
            self._leader = None  # The page gave up waiting, so the leader's host may be down.
            raise
        return response

    def _refusal_for(self, error: Exception) -> web.HTTPError:
        # An expired certificate fails the TLS handshake, which looks like an outage.
        if (why := self._relay.master.identity.why_expired()) is not None:
            return web.HTTPUnauthorized(text=why)
        if isinstance(error, Unauthenticated):
            return web.HTTPUnauthorized(text=error.message)
        return web.HTTPServiceUnavailable(text=str(error))

    async def _pass_on(self, request: web.Request, response: web.StreamResponse) -> None:
        async with self._http.request(
            request.method,
            await self._url(request.match_info["name"]),
            params=request.query,
            headers={e: request.headers[e] for e in _REQUEST_HEADERS if e in request.headers},
            data=await request.read() or None,
            allow_redirects=False,
            # Connections are pooled by context, so a renewed certificate gets new connections.
            ssl=self._relay.master.identity.ssl_context() or True,
            skip_auto_headers=["Accept-Encoding"],
        ) as reply:
            # Either answer would send the browser to the leader's own address.
            if reply.status == 307 or "X-Mesos-Leader" in reply.headers:
                reply.close()
                raise MesosPyError("the leader is changing; try again")
            if reply.status == 401:
                raise Unauthenticated((await reply.text()).strip())
            response.set_status(reply.status)
            kept = {k: v for k, v in reply.headers.items() if k.lower() not in _DROPPED_HEADERS}
            response.headers.update({**kept, "Referrer-Policy": "no-referrer"})
            await response.prepare(request)
            async for data in reply.content.iter_any():
                await response.write(data)
