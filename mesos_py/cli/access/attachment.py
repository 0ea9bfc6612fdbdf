"""Connect the local terminal to a shell, and reconnect until the shell ends or the user leaves."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable
from typing import Final

import aiohttp

from mesos_py.base.backoff import next_delay_s
from mesos_py.base.human_units import format_duration, format_size
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import find
from mesos_py.cli.access.agent_link import Place, open_link, place_of
from mesos_py.cli.access.screen import Countdown, Escape, Screen
from mesos_py.cli.commands.tasks.terminal import raw
from mesos_py.cli.output import printable
from mesos_py.cli.window_size import window_size
from mesos_py.errors import Conflict, MesosPyError, NotFound, Refused, Unavailable
from mesos_py.model.streams import OFFSET, REPLAY_BYTES, STATUS_S, TERMINAL_PATH, is_attachable
from mesos_py.model.task_states import is_terminal
from mesos_py.operator import OperatorClient
from mesos_py.streams.racing import first_of
from mesos_py.streams.relay import Relay
from mesos_py.v1.types_pb2 import TASK_STAGING, TASK_STARTING, Task

_STDIN: Final = 0
_READ_BYTES: Final = 64 * 1024
_SILENCE_S: Final = 3 * STATUS_S
_FIRST_PAUSE_S: Final = 0.1
_MAX_PAUSE_S: Final = 2.0
# Long enough for a program to see a size before the next one replaces it.
_REDRAW_S: Final = 0.1
# Shorter than the default notice of a preemption, which is 5 s.
_WARNING_POLL_S: Final = 4.0
_MAX_PROBLEMS: Final = 4
_CTRL_C: Final = b"\x03"


class _Ended(Exception):
    """The shell's task has terminated."""


def attach(
    client: OperatorClient,
    task_id: str,
    name: str,
    *,
    is_new: bool,
    warning: Callable[[], str] = str,
) -> bool:
    """Attach to a task's terminal. Return True if the task ended, and False if the user left.

    `warning` is polled in a thread, and each new result is shown.
    """
    screen = Screen(0 if is_new else None)
    attachment = _Attachment(Relay(client), task_id, name, screen)
    with raw(_STDIN):
        try:
            asyncio.run(attachment.run(warning))
        except _Ended:
            return True
        finally:
            if screen.offset:
                with contextlib.suppress(OSError):
                    _write(screen.reset() + b"\r\n")
    return False


class _Attachment:
    def __init__(self, relay: Relay, task_id: str, name: str, screen: Screen) -> None:
        self._relay = relay
        self._task_id = task_id
        self._name = name
        self._screen = screen
        self._countdown, self._escape = Countdown(), Escape()
        # Keys to send, or None for a change of the window's size.
        self._input: asyncio.Queue[bytes | None] = asyncio.Queue()
        self._left = asyncio.Event()
        self._has_greeted = self._is_connected = False
        # What the user has been told about the current outage.
        self._problems: set[str] = set()

    async def run(self, warning: Callable[[], str]) -> None:
        loop = asyncio.get_running_loop()
        loop.add_reader(_STDIN, self._read_keys)
        loop.add_signal_handler(signal.SIGWINCH, self._input.put_nowait, None)
        # In a daemon thread, a master that does not answer delays neither the keys nor the exit.
        done = threading.Event()
        threading.Thread(target=self._show_warnings, args=(warning, done), daemon=True).start()
        try:
            await first_of(self._stay_connected(), self._left.wait())
        finally:
            done.set()

    def _show_warnings(self, warning: Callable[[], str], done: threading.Event) -> None:
        shown, pause_s = "", _MAX_PAUSE_S
        while not done.wait(pause_s):
            pause_s = next_delay_s(pause_s, _WARNING_POLL_S)
            with contextlib.suppress(MesosPyError, OSError):
                if (text := warning()) not in ("", shown) and not done.is_set():
                    self._say(f"warning: {text}")
                shown = text

    def _read_keys(self) -> None:
        try:
            keys = os.read(_STDIN, _READ_BYTES)
        except OSError:
            keys = b""  # The terminal was closed.
        passed = self._escape.feed(keys)
        if not keys or self._escape.is_typed or (_CTRL_C in keys and not self._is_connected):
            self._left.set()
        elif passed and not (self._problems and self._has_greeted):
            self._input.put_nowait(passed)

    async def _stay_connected(self) -> bool:
        place: Place | None = None
        pause_s = _FIRST_PAUSE_S
        while True:
            try:
                try:
                    place = await self._relay.ask(self._locate)
                except Unavailable, NotFound:
                    # The agent may be within reach although the master is not.
                    if place is None:
                        raise
                if place is not None:
                    await self._serve(place)
            except MesosPyError as error:
                is_final = isinstance(error, Conflict) and not self._has_greeted
                if isinstance(error, Refused) or is_final:
                    raise
                self._report(error.message)
            if self._is_connected:
                self._is_connected, pause_s = False, _FIRST_PAUSE_S
            await asyncio.sleep(pause_s)
            pause_s = next_delay_s(pause_s, _MAX_PAUSE_S)

    def _locate(self) -> Place | None:
        """Return where the shell runs, or None if it is still starting. Blocks."""
        task = find.task_or_ended(self._relay.master, self._task_id, None)
        if is_terminal(task.state):
            self._show_last_output(task)
            raise _Ended
        if not is_attachable(task.labels):
            hint = f"open one in it with `mesos-py exec -it {self._name} bash`"
            raise Refused(f"submission {self._name} is not a shell; {hint}")
        if task.state in (TASK_STAGING, TASK_STARTING):
            return None
        return place_of(self._relay.master, task)

    def _show_last_output(self, task: Task) -> None:
        """Show what an ended shell wrote while this client was not connected. Blocks."""
        ids = task.framework_id.value, task.task_id.value
        with contextlib.suppress(MesosPyError):
            for offset, data in self._relay.master.read_log(*ids, offset=-REPLAY_BYTES):
                if (shown := max(0, (self._screen.offset or 0) - offset)) < len(data):
                    self._show(offset + shown, data[shown:])

    def _show(self, offset: int, data: bytes) -> None:
        skipped, data = self._screen.show(offset, data)
        if skipped:
            self._say(f"skipped {format_size(skipped)}; see `mesos-py logs {self._name}`")
        _write(data)

    def _report(self, problem: str) -> None:
        if not self._problems:
            self._say(f"{problem}; reconnecting (Ctrl-C leaves the shell running)")
        elif problem not in self._problems and len(self._problems) < _MAX_PROBLEMS:
            self._say(problem)
        self._problems.add(problem)
        # Keys that were typed blindly must not run minutes later.
        while self._has_greeted and not self._input.empty():
            self._input.get_nowait()

    async def _serve(self, place: Place) -> None:
        offset = self._screen.offset
        query = {} if offset is None else {"offset": offset}
        async with open_link(self._relay, place, TERMINAL_PATH, **query) as link:
            if self._problems and self._has_greeted:
                self._say("connected again")
            self._problems, self._is_connected = set(), True
            with contextlib.suppress(ConnectionError, TimeoutError):
                await first_of(self._receive(link, place), self._send(link, redraws=offset != 0))
        raise Unavailable("the connection was lost")

    async def _receive(self, link: aiohttp.ClientWebSocketResponse, place: Place) -> None:
        while True:
            message = await link.receive(_SILENCE_S)
            if message.type is aiohttp.WSMsgType.BINARY:
                (offset,) = OFFSET.unpack_from(message.data)
                self._show(offset, message.data[OFFSET.size :])
            elif message.type is not aiohttp.WSMsgType.TEXT:
                return
            elif "ended" in (status := message.json()):
                raise _Ended
            elif "error" in status:
                raise Unavailable(status["error"])
            else:
                self._tell_time(place, status.get("seconds_left"))

    def _tell_time(self, place: Place, left_s: float | None) -> None:
        ends = "" if left_s is None else f" ends in {format_duration(left_s)}"
        if not self._has_greeted:
            keys = "`exit` ends it; Enter ~ . leaves it running"
            self._say(f"shell {self._name} on {agent_name(place.host)}{ends} ({keys})")
            self._has_greeted = True
        if left_s is not None and self._countdown.is_due(left_s):
            remedy = f"add time from another terminal with `mesos-py job extend {self._name} 2h`"
            self._say(f"warning: this shell{ends}; {remedy}")

    async def _send(self, link: aiohttp.ClientWebSocketResponse, *, redraws: bool) -> None:
        if redraws:
            # A full-screen program repaints itself only if the size changes.
            await _send_size(link, extra_rows=1)
            await asyncio.sleep(_REDRAW_S)
        await _send_size(link)
        while True:
            keys = await self._input.get()
            await (_send_size(link) if keys is None else link.send_bytes(keys))

    def _say(self, text: str) -> None:
        start = "\r\n" if self._screen.offset else ""
        sys.stderr.write(f"{start}mesos-py shell: {printable(text)}\r\n")
        sys.stderr.flush()


async def _send_size(link: aiohttp.ClientWebSocketResponse, extra_rows: int = 0) -> None:
    rows, columns = window_size()
    await link.send_json({"rows": rows + extra_rows, "columns": columns})


def _write(data: bytes) -> None:
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()
