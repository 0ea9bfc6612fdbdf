"""A web server for fetcher tests, with fault injection.

web.files["/a.txt"] = b"..."
uri = web.uri("/a.txt")
"""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import web

STALL: Final = object()


class Web:
    """A server of `files` by path. `requests` lists the requested paths in order."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.requests: list[str] = []
        self.authorizations: list[str] = []
        # Paths that respond with another status or a redirect.
        self.statuses: dict[str, int] = {}
        self.redirects: dict[str, str] = {}
        # Paths whose response stalls or breaks off after this many bytes.
        self.stalls_after: dict[str, int] = {}
        self.breaks_after: dict[str, int] = {}
        # Paths served without a Content-Length.
        self.chunked: set[str] = set()
        # Responses wait until this is set.
        self.gate = asyncio.Event()
        self.gate.set()
        self._never = asyncio.Event()
        self.port = 0

    async def __aenter__(self) -> Web:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._serve)
        self._runner = web.AppRunner(app, shutdown_timeout=0.1)
        await self._runner.setup()
        site = web.TCPSite(self._runner, "127.0.0.1", 0)
        await site.start()
        self.port = self._runner.addresses[0][1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._never.set()
        self.gate.set()
        await self._runner.cleanup()

    def uri(self, path: str, user: str = "") -> str:
        at = f"{user}@" if user else ""
        return f"http://{at}127.0.0.1:{self.port}{path}"

    async def _serve(self, request: web.Request) -> web.StreamResponse:
        path = request.path
        self.requests.append(path)
        self.authorizations.append(request.headers.get("Authorization", ""))
        await self.gate.wait()
        if path in self.redirects:
            raise web.HTTPFound(self.redirects[path])
        if path in self.statuses:
            return web.Response(status=self.statuses[path], body=b"no")
        if path not in self.files:
            return web.Response(status=404)
        body = self.files[path]
        response = web.StreamResponse()
        if path not in self.chunked:
            response.content_length = len(body)
        await response.prepare(request)
        if path in self.stalls_after:
            await response.write(body[: self.stalls_after[path]])
            await self._never.wait()
        elif path in self.breaks_after:
            await response.write(body[: self.breaks_after[path]])
            assert request.transport is not None
            request.transport.close()
        else:
            await response.write(body)
        return response
