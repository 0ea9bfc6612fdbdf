"""Follow the logs of many tasks with a few batched ReadOutput calls per agent.

Each log has at most one pending read.  Reads for an agent are sent together, and those that
find nothing new wait together in a long poll.  The client holds all positions, so a failed
call is simply repeated, on the next leader if need be.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine
from dataclasses import dataclass, field
from typing import Final, Protocol

from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import MesosPyError, NotLeader, Unavailable
from mesos_py.model.task_output import MAX_CURSORS, describe_gap, reuse_response_buffers
from mesos_py.output.copies import Gap
from mesos_py.v1.agent_pb2 import OutputRequest, OutputResponse

# Responses that are in flight or not yet written.  This bounds the client's memory.
MAX_RESPONSES: Final = 16
# The pause after a small response, which lets the next batch fill.
BATCH_S: Final = 0.02
POLL_S: Final = 10.0
RETRY_S: Final = 0.5
# How long to retry reading a terminated task's output: while the master or agent is reconnecting,
# and after other errors.
RECONNECT_TIMEOUT_S: Final = ELECTION_TIMEOUT_S
ERROR_TIMEOUT_S: Final = 10.0
_SMALL_BYTES: Final = 64 * 1024


class Source(Protocol):
    """The master's log API."""

    async def read_output(self, request: OutputRequest) -> OutputResponse: ...


class Tasks(Protocol):
    """The scheduler's view of task placement and liveness."""

    def agent_of(self, task_id: str) -> str: ...

    def is_live(self, task_id: str) -> bool: ...


@dataclass(slots=True)
class _Read:
    task_id: str
    path: str
    offset: int
    result: asyncio.Future[OutputResponse.Chunk] = field(default_factory=asyncio.Future)
    consumed: asyncio.Future[None] = field(default_factory=asyncio.Future)
    # When a failed call last found the task live.
    live_s: float = -math.inf


@dataclass(slots=True)
class _Agent:
    framework_id: str
    agent_id: str
    queue: deque[_Read] = field(default_factory=deque)
    pumping: bool = False
    # The timeout that applies to the current run of failures, and when that run began.
    failing: tuple[float, float] | None = None

    def request(self, reads: list[_Read], wait_s: float = 0.0) -> OutputRequest:
        request = OutputRequest(wait_seconds=wait_s)
        request.framework_id.value = self.framework_id
        request.agent_id.value = self.agent_id
        for read in reads:
            request.cursors.add(task_id=read.task_id, path=read.path, offset=read.offset)
        return request


class Multiplexer:
    """A batching reader for one framework's task logs. Use from one event loop, then `close`."""

    def __init__(self, source: Source, tasks: Tasks, warn: Callable[[str], None]) -> None:
        reuse_response_buffers()
        self._source = source
        self._tasks = tasks
        self._warn = warn
        self._agents: dict[str, _Agent] = {}
        # The agents from which log reads have been failing for a long time. They share a single
        # warning.
        self._overdue: set[str] = set()
        self._slots = asyncio.Semaphore(MAX_RESPONSES)
        self._workers: set[asyncio.Task[None]] = set()

    async def close(self) -> None:
        for worker in self._workers:
            worker.cancel()
        await asyncio.gather(*self._workers, return_exceptions=True)

    async def read(
        self, framework_id: str, task_id: str, path: str, *, known: bool, offset: int = 0
    ) -> AsyncIterator[bytes | Gap]:
        """Yield a log until its task has ended.  Unless `known`, the log may not exist.

        Raises MesosPyError if the rest cannot be read.
        """
        agent_id = self._tasks.agent_of(task_id)
        if agent_id not in self._agents:
            self._agents[agent_id] = _Agent(framework_id, agent_id)
        last = False
        while not last:
            read = _Read(task_id, path, offset)
            self._enqueue(self._agents[agent_id], [read])
            try:
                chunk = await read.result
                if chunk.offset != offset:
                    yield Gap(describe_gap(offset, chunk.offset))
                if data := chunk.data:
                    yield data
                if chunk.error and (known or not chunk.missing):
                    yield Gap(chunk.error)
                offset, last = chunk.offset + len(data), chunk.last
                # A chunk keeps its whole response in memory while this log waits.
                del chunk, data
            finally:
                read.consumed.set_result(None)

    def _enqueue(self, agent: _Agent, reads: list[_Read]) -> None:
        agent.queue.extend(reads)
        if not agent.pumping:
            agent.pumping = True
            self._spawn(self._pump(agent))

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        worker = asyncio.create_task(work)
        self._workers.add(worker)
        worker.add_done_callback(self._workers.discard)

    async def _pump(self, agent: _Agent) -> None:
        while agent.queue:
            async with self._slots:
                pause_s = await self._read_batch(agent)
            await asyncio.sleep(pause_s)
        agent.pumping = False
        self._overdue.discard(agent.agent_id)

    async def _read_batch(self, agent: _Agent) -> float:
        """Make one call, wait until its data is written and return the pause to follow."""
        taken = (agent.queue.popleft() for _ in range(min(MAX_CURSORS, len(agent.queue))))
        reads = [read for read in taken if not read.result.done()]
        if not reads:
            return 0.0
        try:
            response = await self._source.read_output(agent.request(reads))
        except MesosPyError as error:
            agent.queue.extend(reads)
            self._failed(agent, error)
            return RETRY_S
        agent.failing = None
        self._overdue.discard(agent.agent_id)
        idle = dict(enumerate(reads))
        agent.queue.extend(idle.pop(index) for index in response.ready)
        for chunk in response.chunks:
            read = idle.pop(chunk.cursor)
            if not read.result.done():
                read.result.set_result(chunk)
        if idle:
            self._spawn(self._poll(agent, list(idle.values())))
        if response.chunks:
            await asyncio.wait([reads[chunk.cursor].consumed for chunk in response.chunks])
        busy = (
            len(agent.queue) >= MAX_CURSORS
            or response.ready
            or any(len(chunk.data) > _SMALL_BYTES for chunk in response.chunks)
        )
        return 0.0 if busy else BATCH_S

    async def _poll(self, agent: _Agent, reads: list[_Read]) -> None:
        # All polls expire at the same moments, so small groups merge in the next batch.
        wait_s = POLL_S - asyncio.get_running_loop().time() % POLL_S
        with contextlib.suppress(MesosPyError):  # the next read reports it
            response = await self._source.read_output(agent.request(reads, wait_s))
            if 0 < len(response.ready) < len(reads):
                # Split quiet logs off, so that one busy log does not re-read them all.
                ready = set(response.ready)
                quiet = [read for index, read in enumerate(reads) if index not in ready]
                self._spawn(self._poll(agent, quiet))
                reads = [reads[index] for index in response.ready]
        self._enqueue(agent, reads)

    def _failed(self, agent: _Agent, error: MesosPyError) -> None:
        now = asyncio.get_running_loop().time()
        reconnecting = isinstance(error, Unavailable | NotLeader)
        timeout_s = RECONNECT_TIMEOUT_S if reconnecting else ERROR_TIMEOUT_S
        if agent.failing is None or agent.failing[0] != timeout_s:
            agent.failing = (timeout_s, now)
        failing_s = now - agent.failing[1]
        if failing_s >= ERROR_TIMEOUT_S / 2:
            if not self._overdue:
                self._warn(f"cannot read output, retrying: {error}")
            self._overdue.add(agent.agent_id)
        for read in agent.queue:
            # A client that was cut off may learn of a task's end before its reads work again. The
            # timeout therefore restarts at that end.
            if self._tasks.is_live(read.task_id):
                read.live_s = now
            elif min(failing_s, now - read.live_s) >= timeout_s and not read.result.done():
                read.result.set_exception(error)
