"""Attach clients to the terminal of a shell.

The task's first process holds the terminal and copies its output to the sandbox, so a client's
connection and the agent can both end without the shell noticing.
"""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from typing import Final

from aiohttp import WSMsgType, web

from agent.api.files import FileService
from agent.api.stdin import InputService
from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor, Task
from agent.core.tasks import time_limits
from agent.core.tasks.nested import MAX_SIZE
from mesos_py.base.clock import SystemClock
from mesos_py.config import fields
from mesos_py.config.textfiles import parse_json
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.model.streams import OFFSET, REPLAY_BYTES, STATUS_S, is_attachable
from mesos_py.streams.racing import first_of
from mesos_py.v1.transfer_pb2 import InputRequest

# Nothing slows a program that floods the terminal. A client that falls this far behind skips
# ahead, so that it soon sees the effect of Ctrl-C.
MAX_LAG_BYTES: Final = 1 << 20


class Terminals:
    """The terminals of an agent's tasks. All clients of a terminal see it and can type."""

    def __init__(self, state: AgentState, files: FileService, stdin: InputService) -> None:
        self._state = state
        self._files = files
        self._stdin = stdin
        self._turns: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()

    def task_of(self, executor: Executor) -> Task:
        """Return the container's task. Raises InvalidValue if clients cannot attach to it."""
        for task in executor.tasks.values():
            if is_attachable(task.info.labels) and not executor.custom:
                return task
        raise InvalidValue("container_id", executor.container_id, "has no terminal to attach to")

    async def attach(self, link: web.WebSocketResponse, task: Task, offset: int | None) -> None:
        """Serve a client until it leaves or the task ends. Without `offset`, replay some output."""
        parts = self._show(link, task, offset), self._type(link, task), self._report(link, task)
        with contextlib.suppress(ConnectionError):
            try:
                await first_of(*parts)
            except MesosPyError as error:
                await link.send_json({"error": error.message})

    async def _show(self, link: web.WebSocketResponse, task: Task, offset: int | None) -> None:
        start = -REPLAY_BYTES if offset is None else offset
        async with contextlib.aclosing(self._files.tail(task.key, start, MAX_LAG_BYTES)) as chunks:
            async for chunk in chunks:
                data = chunk.data
                for at in range(0, len(data), REPLAY_BYTES):
                    head = OFFSET.pack(chunk.offset + at)
                    await link.send_bytes(head + data[at : at + REPLAY_BYTES])
        await link.send_json({"ended": True})

    async def _report(self, link: web.WebSocketResponse, task: Task) -> None:
        while True:
            left_s = time_limits.left_s(self._state, task, SystemClock().now())
            await link.send_json({"seconds_left": left_s})
            await asyncio.sleep(STATUS_S)

    async def _type(self, link: web.WebSocketResponse, task: Task) -> None:
        turn = self._turns.setdefault(task.executor.container_id, asyncio.Lock())
        async for message in link:
            request = InputRequest(framework_id=task.key[0], task_id=task.key[1])
            if message.type is WSMsgType.TEXT:
                request.rows, request.columns = _size_in(message.data)
                await self._stdin.write(request)
            elif message.type is WSMsgType.BINARY:
                async with turn:
                    await self._append(request, message.data)

    async def _append(self, request: InputRequest, data: bytes) -> None:
        # An empty write finds the end of the input, which another client may have moved.
        reply = await self._stdin.write(request)
        request.offset, request.data = reply.received, data
        while not reply.closed and reply.received < request.offset + len(data):
            reply = await self._stdin.write(request)


def _size_in(text: str) -> list[int]:
    names = "rows", "columns"
    given = fields.table("size", parse_json("size", text, source=""), names)
    return [fields.integer(name, given.get(name), 0, MAX_SIZE) for name in names]
