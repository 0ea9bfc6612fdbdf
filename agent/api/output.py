"""ReadOutput: stdout and stderr of many tasks in one call.

No file stays open between calls, so the number of followed tasks is not limited by file
descriptors or inotify instances.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import Final, NamedTuple

from agent.api import unwritten_output
from agent.api.access.sandboxes import MayRead, SandboxDenied
from agent.core.state.effects import TaskKey
from agent.core.state.records import SandboxLocation
from agent.sandboxes.logfile import LogFile, expected_length, part_name
from mesos_py.base.backoff import next_delay_s
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, MesosPyError, NotFound
from mesos_py.model.task_output import (
    FILES,
    MAX_CURSORS,
    MAX_RESPONSE_BYTES,
    MAX_WAIT_S,
    reuse_response_buffers,
)
from mesos_py.v1.agent_pb2 import OutputRequest, OutputResponse

_FIRST_POLL_S: Final = 0.005
_MAX_POLL_S: Final = 0.1
_ECHO_POLL_S: Final = 0.015
_ECHO_S: Final = 3.0
# Polling slows down with the number of waiting cursors, to bound its CPU cost.
_POLL_S_PER_CURSOR: Final = 0.001
# Larger logs are always opened, so that rotation learns how much was delivered.
_SMALL_BYTES: Final = 64 * 1024


class _Cursor(NamedTuple):
    key: TaskKey
    name: str
    offset: int
    # Looked up before reading: whatever an ended task wrote is in the file by then.
    location: SandboxLocation | None
    allowed: MayRead

    @property
    def ended(self) -> bool:
        return self.location is None or self.location.ended


class OutputReader:
    """Serves ReadOutput.  `open_log` is called in worker threads."""

    def __init__(
        self,
        work_dir: str,
        find: Callable[[TaskKey], SandboxLocation | None],
        open_log: Callable[[TaskKey, SandboxLocation | None, list[str], MayRead], LogFile],
    ) -> None:
        self._work_dir = work_dir
        self._find = find
        self._open_log = open_log
        self._waiting = 0
        self._closed = asyncio.Event()
        # The tasks whose output is polled more often because they just received input. Each timer
        # removes its task from this dict.
        self._echoing: dict[TaskKey, asyncio.TimerHandle] = {}

    def expect_echo(self, key: TaskKey) -> None:
        """Poll a task's output more often for a while, so that typed input is echoed promptly."""
        if key in self._echoing:
            self._echoing[key].cancel()
        self._echoing[key] = asyncio.get_running_loop().call_later(_ECHO_S, self._echoing.pop, key)

    def close(self) -> None:
        """End all long polls, so that the server can stop without cancelling them."""
        self._closed.set()

    async def read(self, request: OutputRequest, allowed: MayRead = None) -> OutputResponse:
        """Answer one call. Raises InvalidValue, SandboxDenied, or OSError to request a retry."""
        _validate(request)
        reuse_response_buffers()
        if not request.wait_seconds:
            return await self._read_now(self._cursors(request, allowed))
        self._waiting += len(request.cursors)
        try:
            return OutputResponse(ready=await self._wait(request, allowed))
        finally:
            self._waiting -= len(request.cursors)

    async def _read_now(self, cursors: list[_Cursor]) -> OutputResponse:
        response = await asyncio.to_thread(self._read_all, cursors)
        cut = [
            cursors[each.cursor]
            for each in response.chunks
            if each.error == unwritten_output.REASON
        ]
        if not cut:
            return response
        await unwritten_output.wait_briefly(lambda: any(map(self._is_unwritten, cut)))
        return await asyncio.to_thread(self._read_all, cursors)

    def _is_unwritten(self, cursor: _Cursor) -> bool:
        return unwritten_output.is_unwritten(self._work_dir, cursor.location, cursor.name)

    def _cursors(self, request: OutputRequest, allowed: MayRead) -> list[_Cursor]:
        cursors = []
        for each in request.cursors:
            key = (request.framework_id.value, each.task_id)
            location = self._find(key)
            # Check now, because unchanged logs are never opened.
            if allowed is not None and location is not None and not allowed(location.user):
                raise SandboxDenied(location.user)
            cursors.append(_Cursor(key, each.path, each.offset, location, allowed))
        return cursors

    async def _wait(self, request: OutputRequest, allowed: MayRead) -> list[int]:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + request.wait_seconds
        pause_s = max(_FIRST_POLL_S, len(request.cursors) * _POLL_S_PER_CURSOR)
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(pause_s, deadline - loop.time())):
                    await self._closed.wait()
                return []
            cursors = self._cursors(request, allowed)
            ready = await asyncio.to_thread(self._ready, cursors)
            if ready or loop.time() >= deadline:
                return ready
            pause_s = next_delay_s(pause_s, max(_MAX_POLL_S, self._waiting * _POLL_S_PER_CURSOR))
            if len(cursors) <= len(FILES) and cursors[0].key in self._echoing:
                pause_s = min(pause_s, _ECHO_POLL_S)

    def _ready(self, cursors: list[_Cursor]) -> list[int]:
        return [
            index
            for index, cursor in enumerate(cursors)
            if cursor.ended or self._read_one(cursor, 1) is not None
        ]

    def _read_all(self, cursors: list[_Cursor]) -> OutputResponse:
        response = OutputResponse()
        budget = MAX_RESPONSE_BYTES
        for index, cursor in enumerate(cursors):
            if not budget:
                response.ready.append(index)
            elif (chunk := self._read_one(cursor, budget)) is not None:
                chunk.cursor = index
                budget -= len(chunk.data)
                response.chunks.append(chunk)
        return response

    def _read_one(self, cursor: _Cursor, limit: int) -> OutputResponse.Chunk | None:
        """Read the next chunk, or return None if a running task has written nothing new."""
        # Check before reading, because the missing output may be written meanwhile.
        is_unwritten = cursor.ended and self._is_unwritten(cursor)
        if not is_unwritten and self._unchanged(cursor):
            return OutputResponse.Chunk(offset=cursor.offset, last=True) if cursor.ended else None
        try:
            file = self._open_log(cursor.key, cursor.location, [cursor.name], cursor.allowed)
        except MesosPyError as error:
            if not cursor.ended:
                return None
            missing = isinstance(error, NotFound)
            return OutputResponse.Chunk(
                offset=cursor.offset, last=True, error=error.message, missing=missing
            )
        with contextlib.closing(file):
            _, cut, end = file.bounds()
            at = cursor.offset if cursor.offset <= end else cut
            file.mark_delivered(at)
            at, data = file.read(at, min(limit, end - at))
            chunk = OutputResponse.Chunk(offset=at, data=data)
            chunk.last = cursor.ended and at + len(data) >= end
            if chunk.last and is_unwritten:
                chunk.error = unwritten_output.REASON
            elif chunk.last and file.lossy:
                chunk.error = "rotation truncated the file while the task was writing to it"
            elif chunk.last and (damage := file.damage()):
                chunk.error = damage
        return chunk if data or cursor.ended or at != cursor.offset else None

    def _unchanged(self, cursor: _Cursor) -> bool:
        """Check cheaply for the common case: a small, unrotated log that was read in full."""
        location = cursor.location
        # A task can replace an inner directory with a symlink, so it needs the careful path.
        if location is None or location.inner or cursor.offset > _SMALL_BYTES:
            return False
        path = "/".join((self._work_dir, *location.sandbox, cursor.name))
        try:
            size = os.lstat(path).st_size
        except OSError:
            return False
        if cursor.ended and expected_length(path) is not None:
            return False
        return size == cursor.offset and not os.path.lexists(part_name(path, 1))


def _validate(request: OutputRequest) -> None:
    check_id("framework_id", request.framework_id.value)
    if not 0 < len(request.cursors) <= MAX_CURSORS:
        raise InvalidValue("cursors", len(request.cursors), f"must be 1 to {MAX_CURSORS}")
    if not 0 <= request.wait_seconds <= MAX_WAIT_S:
        raise InvalidValue("wait_seconds", request.wait_seconds, f"must be 0 to {MAX_WAIT_S:g}")
    for cursor in request.cursors:
        check_id("cursors.task_id", cursor.task_id)
        if cursor.path not in FILES:
            raise InvalidValue("cursors.path", cursor.path, "must be stdout or stderr")
