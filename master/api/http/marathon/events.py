"""Serve /v2/events as server-sent events, by long-polling the job scheduler."""

from __future__ import annotations

import asyncio
import contextlib
import json
from typing import Final

from aiohttp import web

from master.api.http.marathon.replies import Budget, sending
from master.jobs.host import JobHost
from mesos_py.errors import MesosPyError
from mesos_py.http.access import caller_of
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.model.job_requests import AFTER
from mesos_py.v1.jobs_pb2 import Request

MAX_STREAMS: Final = 1000
KEEP_ALIVE_S: Final = 10.0
# Keep-alives are empty lines instead of SSE comments, which a client with its own parser may not
# expect.
_KEEP_ALIVE: Final = b"\r\n"


class EventStreams:
    """The open /v2/events streams.

    Each stream holds one batch of events in memory. The job scheduler buffers the later events.
    """

    def __init__(self, memory: Budget) -> None:
        self._memory = memory
        self._streams = Budget(MAX_STREAMS, "event streams")

    async def serve(
        self, jobs: JobHost, request: web.Request, poll: Request, headers: dict[str, str]
    ) -> web.StreamResponse:
        """Stream events until polling the job scheduler fails, for example after a failover."""
        frames = await _next_frames(jobs, request, poll)
        response = web.StreamResponse(headers=headers)
        response.content_type, response.charset = "text/event-stream", "utf-8"
        async with sending(request, response) as write:
            with self._streams.hold(request, 1), contextlib.suppress(MesosPyError):
                while request.method == "GET":
                    with self._memory.hold(request, len(frames)):
                        await write(frames or _KEEP_ALIVE)
                    del frames
                    polling = asyncio.create_task(_wait_for_frames(jobs, request, poll))
                    try:
                        while not (await asyncio.wait([polling], timeout=KEEP_ALIVE_S))[0]:
                            await write(_KEEP_ALIVE)
                        frames = polling.result()
                    finally:
                        polling.cancel()
        return response


async def _wait_for_frames(jobs: JobHost, request: web.Request, poll: Request) -> bytes:
    """Wait for a non-empty batch of events.

    Empty batches are not sent on, because their timing would reveal other tenants' activity.
    """
    while not (frames := await _next_frames(jobs, request, poll)):
        pass
    return frames


async def _next_frames(jobs: JobHost, request: web.Request, poll: Request) -> bytes:
    """Return the next batch of events, and advance `poll` past it. Raises MesosPyError."""
    reply = await jobs.forward(caller_of(request), poll)
    content = json.loads(reply.body)
    if reply.status != 200:
        raise HttpRefusal(reply.status, content["message"])
    poll.query[AFTER] = content["revision"]
    return str(content["frames"]).encode()
