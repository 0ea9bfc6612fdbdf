"""The fake agent of mesos_py.testing, served over the Mesos HTTP API."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final

from aiohttp import web

from mesos_py.errors import MesosPyError
from mesos_py.executor.transports import PATH
from mesos_py.http import binary
from mesos_py.http.recordio import framed
from mesos_py.testing.fake_agent import FakeAgent
from mesos_py.v1.executor_pb2 import Call, Calls

FORM: Final = "application/x-protobuf"


class Cut(Exception):
    """A request to abort the stream."""


class Context:
    """A stand-in for the gRPC servicer context."""

    async def abort(self, *_: object) -> None:
        raise Cut


class HttpFakeAgent(FakeAgent):
    """A FakeAgent over HTTP that keeps its port across restarts."""

    def __init__(self, directory: Path, **options: Any) -> None:
        super().__init__(directory, **options)
        # Keep the port bound, so that no other process takes it while the agent is down.
        self._place = _bound(0)
        self._port: int = self._place.getsockname()[1]
        endpoint = f"http://127.0.0.1:{self._port}"
        self.environment = dataclasses.replace(self.environment, agent_endpoint=endpoint)
        self._runner: web.ServerRunner | None = None
        # The calls after SUBSCRIBE on the current stream.
        self._calls: asyncio.Queue[Calls] = asyncio.Queue()
        # Queued responses to the calls after SUBSCRIBE. The default is 202.
        self.answers: list[web.Response] = []
        self.heads: list[Any] = []

    def __exit__(self, *how: Any) -> None:
        super().__exit__(*how)
        self._place.close()

    @property
    def environ(self) -> dict[str, str]:
        found = super().environ
        endpoint = found.pop("MESOS_PY_EXECUTOR_ENDPOINT")
        return {**found, "MESOS_AGENT_ENDPOINT": endpoint.removeprefix("http://")}

    async def _start(self) -> None:
        server = web.Server(self._serve, handler_cancellation=True)
        runner = web.ServerRunner(server, shutdown_timeout=0.01)
        await runner.setup()
        await web.SockSite(runner, _bound(self._port)).start()
        self._runner = runner

    async def _stop(self) -> None:
        runner, self._runner = self._runner, None
        if runner is not None:
            await runner.cleanup()

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        assert (request.method, request.path) == ("POST", PATH)
        # Parse as strictly as a proto2 peer.
        call = binary.loads(Call, await request.read())
        self.heads.append(request.headers)
        if call.type == Call.SUBSCRIBE:
            return await self._stream(request, call)
        if self.answers:
            return self.answers.pop(0)
        self._calls.put_nowait(Calls(calls=[call]))
        return web.Response(status=202)

    async def _stream(self, request: web.BaseRequest, call: Call) -> web.StreamResponse:
        if isinstance(self.refusal, MesosPyError):
            return web.Response(status=400, text=self.refusal.message)
        stream = web.StreamResponse(headers={"Content-Type": FORM})
        await stream.prepare(request)
        self._calls = asyncio.Queue()
        batches: Any = self.serve(_requests(call, self._calls), Context())
        try:
            async with contextlib.aclosing(batches):
                async for batch in batches:
                    for event in batch.events:
                        await stream.write(framed(binary.dumps(event)))
        except Cut:
            assert request.transport is not None
            request.transport.abort()
        return stream


def _bound(port: int) -> socket.socket:
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind(("127.0.0.1", port))
    return sock


async def _requests(first: Call, calls: asyncio.Queue[Calls]) -> AsyncIterator[Calls]:
    yield Calls(calls=[first])
    while True:
        yield await calls.get()
