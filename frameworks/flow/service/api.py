"""The queue's HTTP API. It listens on a Unix socket that only its owner can open."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

from aiohttp import web

from frameworks.flow.core.jobs import JobSpec, parse_job
from frameworks.flow.service.client import MAX_JOB_BYTES, SOCKET, socket_address
from frameworks.flow.service.engine import Engine
from mesos_py.config.textfiles import decode_text, parse_json
from mesos_py.errors import InvalidValue, MesosPyError, NotFound, shortened

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@contextlib.asynccontextmanager
async def listening(
    directory: Path,
    engine: Engine,
    call: Callable[..., Awaitable[dict[str, Any]]],
    facts: Callable[[], dict[str, Any]],
) -> AsyncIterator[None]:
    """Serve the API. `call` runs an engine method on its thread; `facts` describes the link."""

    async def submit(request: web.Request) -> web.Response:
        try:
            body = await request.read()
        except web.HTTPRequestEntityTooLarge:
            raise InvalidValue("job", "...", f"must be at most {MAX_JOB_BYTES} bytes") from None
        spec, document = await asyncio.to_thread(_read_job, body)
        return web.json_response(
            await call(engine.submit, spec, document, changes=True), status=201
        )

    async def status(request: web.Request) -> web.Response:
        return web.json_response({**facts(), **await call(engine.status)})

    async def describe(request: web.Request) -> web.Response:
        with_tasks = "list" in request.match_info
        return web.json_response(await call(engine.describe, request.match_info["id"], with_tasks))

    async def kill(request: web.Request) -> web.Response:
        return web.json_response(await call(engine.kill, request.match_info["id"], changes=True))

    async def explain(request: web.Request) -> web.Response:
        found = await call(engine.explain, request.match_info["id"])
        if found["state"] == "waiting" and not facts()["connected"]:
            found["reasons"] = ["the scheduler is not connected to a master"]
        return web.json_response(found)

    app = web.Application(middlewares=[_errors], client_max_size=MAX_JOB_BYTES)
    app.router.add_get("/v1/status", status)
    app.router.add_post("/v1/jobs", submit)
    app.router.add_get("/v1/jobs/{id}", describe)
    app.router.add_get("/v1/jobs/{id}/{list:tasks}", describe)
    app.router.add_delete("/v1/jobs/{id}", kill)
    app.router.add_get("/v1/explain/{id}", explain)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=2.0)
    await runner.setup()
    try:
        await web.SockSite(runner, _bind(directory), backlog=1024).start()
        yield
    finally:
        await runner.cleanup()
        (directory / SOCKET).unlink(missing_ok=True)


def _bind(directory: Path) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    try:
        # The directory lock shows that an existing socket is stale.
        (directory / SOCKET).unlink(missing_ok=True)
        with socket_address(directory) as address:
            listener.bind(address)
        # Nobody can connect before `listen`.
        (directory / SOCKET).chmod(0o600)
    except OSError as error:
        listener.close()
        raise InvalidValue(
            "--state-dir", str(directory), f"cannot hold a socket: {error}"
        ) from None
    return listener


def _read_job(body: bytes) -> tuple[JobSpec, str]:
    document = decode_text("job", body, source="request")
    # A job may list a million tasks, so only its size in bytes is limited.
    content = parse_json("job", document, source="request", max_items=MAX_JOB_BYTES)
    return parse_job(content), document


@web.middleware
async def _errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except MesosPyError as error:
        body = {"code": error.code, "message": error.message}
        if isinstance(error, InvalidValue):
            return web.json_response({**body, "field": shortened(error.field)}, status=400)
        return web.json_response(body, status=404 if isinstance(error, NotFound) else 503)
