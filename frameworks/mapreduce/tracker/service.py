"""The tracker's HTTP server. `wire` defines the API."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import socket
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import msgspec
from aiohttp import web

from frameworks.mapreduce.model.codec import decode, encode
from frameworks.mapreduce.model.ids import Kind
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.access import TrackerAccess
from frameworks.mapreduce.tracker.tracker import Tracker
from frameworks.mapreduce.tracker.wire import (
    STATUS,
    Accepted,
    Jobs,
    Kill,
    Tasks,
    TrackerInfo,
    VersionedJob,
    error_of,
)
from mesos_py.base.local_hosts import listen_addresses
from mesos_py.errors import InvalidValue, MesosPyError, NotFound, PortInUse, Unauthenticated
from mesos_py.http.access import caller_of
from mesos_py.http.bodies import SERVER_OPTIONS, read_body
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.security.tls.listener import TlsListener
from mesos_py.telemetry import logs
from mesos_py.telemetry.prometheus import mount
from mesos_py.version import VERSION

log = logs.get("mapreduce.service")

Response = Awaitable[web.StreamResponse]
Handler = Callable[[web.Request], Response]

# Large, because a job includes its pickled functions.
MAX_BODY_BYTES: Final = 256 * 1024 * 1024
MAX_WAIT_S: Final = 60.0
POLL_S: Final = 0.25
MAX_TASKS: Final = 10_000
# Maximum number of concurrent submissions.
SUBMIT_THREADS: Final = 16
_KINDS: Final = ("map", "reduce")
_STATES: Final = ("waiting", "running", "committing", "done", "failed")


class Service:
    """The HTTP request handlers. Blocking tracker calls run in thread pools."""

    def __init__(self, tracker: Tracker, access: TrackerAccess) -> None:
        self._tracker = tracker
        self._access = access
        # Listing input can be slow, so a separate pool keeps it from delaying other requests.
        self._submitting = ThreadPoolExecutor(SUBMIT_THREADS, thread_name_prefix="mapreduce submit")

    def close(self) -> None:
        """Cancel queued submissions without waiting for running ones."""
        self._submitting.shutdown(wait=False, cancel_futures=True)

    def app(self) -> web.Application:
        app = web.Application(client_max_size=MAX_BODY_BYTES, middlewares=[_errors, self._admit])
        app.router.add_get("/v1/tracker", self._info)
        app.router.add_post("/v1/jobs", self._submit)
        app.router.add_get("/v1/jobs", self._jobs)
        app.router.add_get("/v1/jobs/{job}", self._job)
        app.router.add_get("/v1/jobs/{job}/tasks", self._tasks)
        app.router.add_post("/v1/jobs/{job}/kill", self._kill)
        mount(app, lambda: _in_thread(self._tracker.metrics))
        return app

    @web.middleware
    async def _admit(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Check the caller before any handler runs or reads the body."""
        self._access.admit(request)
        return await handler(request)

    async def _info(self, request: web.Request) -> web.Response:
        info: TrackerInfo = self._tracker.info
        return _json(info)

    async def _submit(self, request: web.Request) -> web.Response:
        spec = decode(JobSpec, await read_body(request, MAX_BODY_BYTES), "job")
        caller = caller_of(request)
        if caller.principal is not None:
            spec = msgspec.structs.replace(spec, user=caller.principal)
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(self._submitting, self._tracker.submit, spec)
        caller.record("submit_job", job=spec.job_id, name=spec.name)
        return _json(Accepted(spec.job_id), 201)

    async def _jobs(self, request: web.Request) -> web.Response:
        ended = _integer(request, "ended", 100, 10_000)
        views = await _in_thread(lambda: self._tracker.views(ended))
        return _json(Jobs(tuple(views)))

    async def _job(self, request: web.Request) -> web.Response:
        job_id = request.match_info["job"]
        known = request.query.get("version", "")
        wait_s = _seconds(request, "wait_s")
        loop = asyncio.get_running_loop()
        end_s = loop.time() + wait_s
        while True:
            view = await _in_thread(lambda: self._tracker.view(job_id))
            version = hashlib.blake2b(encode(view), digest_size=8).hexdigest()
            if not known or version != known or loop.time() >= end_s:
                return _json(VersionedJob(version, view))
            await asyncio.sleep(POLL_S)

    async def _tasks(self, request: web.Request) -> web.Response:
        job_id = request.match_info["job"]
        kind: Kind | None = _choice(request, "kind", _KINDS)  # type: ignore[assignment]
        state = _choice(request, "state", _STATES)
        since = _integer(request, "since", 0, 2**31)
        limit = _integer(request, "limit", 1000, MAX_TASKS)
        ask = functools.partial(self._tracker.tasks, job_id, kind, state)  # type: ignore[arg-type]
        found = await _in_thread(lambda: ask(since, limit + 1))
        return _json(Tasks(tuple(found[:limit]), len(found) > limit))

    async def _kill(self, request: web.Request) -> web.Response:
        job_id = request.match_info["job"]
        body = await read_body(request, MAX_BODY_BYTES)
        kill = decode(Kill, body, "kill") if body else Kill()
        await _in_thread(lambda: self._tracker.kill(job_id, kill.why))
        caller_of(request).record("kill_job", job=job_id)
        return web.json_response({}, status=202)


class Server:
    """An HTTP server with its own thread and event loop."""

    def __init__(self, tracker: Tracker, access: TrackerAccess | None = None) -> None:
        access = access or TrackerAccess()
        self._guard = access.guard
        self._service = Service(tracker, access)
        self._listeners: list[TlsListener] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(
            target=self._loop.run_forever, name="mapreduce http", daemon=True
        )
        self._runner: web.AppRunner | None = None

    def start(self, ip: str, port: int) -> int:
        """Start serving and return the bound port (0 picks a free one). Raises PortInUse."""
        self._thread.start()
        return asyncio.run_coroutine_threadsafe(self._begin(ip, port), self._loop).result()

    def close(self) -> None:
        """Stop the server, giving in-flight requests half a second. Idempotent."""
        if self._thread.is_alive():
            asyncio.run_coroutine_threadsafe(self._end(), self._loop).result()
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
        if not self._loop.is_closed():
            self._loop.close()

    async def _begin(self, ip: str, port: int) -> int:
        runner = web.AppRunner(
            self._service.app(),
            access_log=None,
            handle_signals=False,
            shutdown_timeout=0.5,
            **SERVER_OPTIONS,
        )
        await runner.setup()
        try:
            bound = await self._listen(runner, ip, port)
        except OSError as error:
            await runner.cleanup()
            text = f"port {port} on {ip}: {error.strerror or error}"
            raise PortInUse(text, ip=ip, port=port) from None
        self._runner = runner
        self._guard.start()
        log.info("tracker listening", ip=ip, port=bound, version=VERSION)
        return bound

    async def _listen(self, runner: web.AppRunner, ip: str, port: int) -> int:
        if self._guard.tls is None:
            await web.TCPSite(runner, ip, port).start()
            return int(runner.addresses[0][1])
        assert runner.server is not None
        for address in listen_addresses(ip):
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            listening = socket.create_server((address, port), family=family)
            self._listeners.append(TlsListener(listening, runner.server, self._guard))
            port = listening.getsockname()[1]
        return port

    async def _end(self) -> None:
        for listener in self._listeners:
            listener.close()
        if self._runner is not None:
            await self._runner.cleanup()
        self._service.close()
        self._guard.close()
        await self._loop.shutdown_default_executor()


@web.middleware
async def _errors(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except HttpRefusal as refused:
        response = _json(error_of(Unauthenticated(refused.message)), refused.status)
        response.headers.update(refused.headers)
        return response
    except MesosPyError as error:
        return _json(error_of(error), STATUS.get(error.code, 500))
    except web.HTTPNotFound:
        return _json(error_of(NotFound("path", request.path)), 404)
    except web.HTTPException as refusal:
        text = f"{request.method} {request.path}: {refusal.reason}"
        return _json(error_of(MesosPyError(text)), refusal.status)
    except OSError as broken:
        log.exception("request failed", path=request.path)
        return _json(error_of(MesosPyError(f"{request.path}: {broken}")), 500)


async def _in_thread[T](work: Callable[[], T]) -> T:
    return await asyncio.to_thread(work)


def _json(record: msgspec.Struct, status: int = 200) -> web.Response:
    return web.Response(body=encode(record), status=status, content_type="application/json")


def _choice(request: web.Request, name: str, choices: tuple[str, ...]) -> str | None:
    text = request.query.get(name)
    if text is not None and text not in choices:
        raise InvalidValue(name, text, f"must be one of {', '.join(choices)}")
    return text


def _integer(request: web.Request, name: str, default: int, maximum: int) -> int:
    text = request.query.get(name)
    if text is None:
        return default
    if not (text.isascii() and text.isdigit()) or int(text[:20]) > maximum:
        raise InvalidValue(name, text, f"must be an integer from 0 to {maximum}")
    return int(text)


def _seconds(request: web.Request, name: str) -> float:
    text = request.query.get(name, "0")
    try:
        value = float(text)
    except ValueError:
        value = -1.0
    if not 0 <= value <= MAX_WAIT_S:
        raise InvalidValue(name, text, f"must be from 0 to {MAX_WAIT_S:g} seconds")
    return value
