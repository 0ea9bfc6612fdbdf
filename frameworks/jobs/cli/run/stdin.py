"""Forwarding of stdin to the tasks of a run, through the master.

Each RPC includes its offset in the stream, so a failed RPC can safely be repeated.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable
from typing import Final

from frameworks.jobs.cli.run.stdin_buffer import StdinBuffer
from frameworks.jobs.cli.run.tracker import Tracker
from mesos_py.cli.window_size import window_size
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, UnsupportedProtocol
from mesos_py.model.task_input import MAX_CHUNK_BYTES, with_data
from mesos_py.v1.transfer_pb2 import InputRequest, InputResponse

RETRY_S: Final = 0.5
# The limit on stdin bytes in flight, shared by all instances.
_IN_FLIGHT_BYTES: Final = 16 << 20
_MIN_CHUNK_BYTES: Final = 16 << 10


class StdinForwarder:
    """A forwarder of stdin to a run's tasks, for `-i`. Use it from one event loop, then `close`.

    If forwarding fails, the task does not get EOF, which would make truncated input look complete.
    Instead, the callback `fail(task_id, index, reason)` must kill the task. `fed(task_id)` is
    called once a task needs no more input. In a session, the task's terminal is the user's.
    """

    def __init__(
        self,
        tasks: Tracker,
        write: Callable[[InputRequest], Awaitable[InputResponse]],
        fail: Callable[[str, int, str], None],
        fed: Callable[[str], None],
        *,
        is_session: bool,
        fd: int = 0,
    ) -> None:
        self._tasks = tasks
        self._is_session = is_session
        self._write = write
        self._fail, self._fed = fail, fed
        self._fed_indices: set[int] = set()
        self._fd = fd
        self._buffer = StdinBuffer(fd)
        self._copies: dict[str, asyncio.Task[None]] = {}
        self._stopped = self.incomplete = False
        # Set while the local terminal is in raw mode. Closing the stack restores the terminal.
        self._raw: contextlib.ExitStack | None = None

    @property
    def newline(self) -> str:
        """The line ending for messages, which is CRLF while the terminal is in raw mode."""
        return "\n" if self._raw is None else "\r\n"

    @property
    def has_sent_all(self) -> bool:
        """Whether every index has had a task that got the whole input."""
        is_idle = all(copy.done() for copy in self._copies.values())
        return is_idle and len(self._fed_indices) == self._tasks.instances

    def forward(self, framework_id: str, task_id: str, index: int) -> None:
        """Start to forward the input to a task whose process has started. Idempotent."""
        if not (self._stopped or task_id in self._copies):
            agent_id = self._tasks.agent_of(task_id)
            request = InputRequest(framework_id=framework_id, agent_id=agent_id, task_id=task_id)
            self._copies[task_id] = asyncio.create_task(self._forward(request, index))
            self._set_raw(True)

    def on_changes(self) -> None:
        """Stop waiting for input on behalf of tasks that have ended."""
        self._buffer.wake()

    async def finish(self) -> None:
        """Wait for the RPCs in progress, which may show that a task did not get its input."""
        await asyncio.gather(*self._copies.values(), return_exceptions=True)

    def stop(self) -> None:
        """Stop forwarding and restore the terminal."""
        self._stopped = True
        self._set_raw(False)
        for copy in self._copies.values():
            copy.cancel()

    async def close(self) -> None:
        self.stop()
        await self.finish()
        self._buffer.close()

    async def _forward(self, request: InputRequest, index: int) -> None:
        try:
            await self._copy(self._buffer, request)
        except Exception as error:
            self.incomplete = True
            self._fail(request.task_id, index, str(error))
        else:
            self._fed_indices.add(index)
            self._fed(request.task_id)
        finally:
            self._buffer.leave(request.task_id)

    async def _copy(self, buffer: StdinBuffer, request: InputRequest) -> None:
        buffer.join(request.task_id)
        # The first RPC carries no data. Its reply says how much the task has already received.
        most = min(MAX_CHUNK_BYTES, _IN_FLIGHT_BYTES // self._tasks.instances)
        while (response := await self._send(request)) is not None and not response.closed:
            # Base the chunk size on how much the task last accepted, because bytes that it does not
            # accept must be sent again.
            limit = min(most, max(_MIN_CHUNK_BYTES, 2 * (response.received - request.offset)))
            request.offset, data = response.received, None
            while data is None and not self._was_resized(request):
                if not self._tasks.is_live(request.task_id):
                    return
                data = await buffer.read(request.task_id, request.offset, limit)
            request = with_data(request, data or b"")
            request.end = data == b""
            if request.end and self._is_session:
                raise EOFError("the terminal was closed")

    def _was_resized(self, request: InputRequest) -> bool:
        return self._is_session and (request.rows, request.columns) != window_size()

    async def _send(self, request: InputRequest) -> InputResponse | None:
        """Repeat a call until it succeeds. Return None if the task ends first."""
        if self._is_session:
            request.rows, request.columns = window_size()
        while True:
            try:
                response = await self._write(request)
            except Forbidden, InvalidValue, UnsupportedProtocol:
                raise
            except MesosPyError:
                if not self._tasks.is_live(request.task_id):
                    return None
                # Leave raw mode while keystrokes cannot be delivered, so that Ctrl-C can end the
                # run.
                self._set_raw(False)
                if len(request.data) > _MIN_CHUNK_BYTES:
                    request.data = request.data[:_MIN_CHUNK_BYTES]
                await asyncio.sleep(RETRY_S)
            else:
                self._set_raw(True)
                return response

    def _set_raw(self, wanted: bool) -> None:
        if self._raw is not None and not wanted:
            self._raw.close()
            self._raw = None
        elif self._raw is None and wanted and self._is_session:
            # Import lazily, because not every platform has termios.
            from mesos_py.cli.commands.tasks.terminal import raw

            loop, self._raw = asyncio.get_running_loop(), contextlib.ExitStack()
            self._raw.enter_context(raw(self._fd))
            loop.add_signal_handler(signal.SIGWINCH, self._buffer.wake)
            self._raw.callback(loop.remove_signal_handler, signal.SIGWINCH)
