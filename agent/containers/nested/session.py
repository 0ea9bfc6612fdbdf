"""Standard streams of a nested container session: three pipes or a pseudo-terminal.

Output is not stored. The process blocks if its client stops reading.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import errno
import fcntl
import os
import select
import struct
import termios
from collections.abc import AsyncGenerator, Callable, Iterator
from typing import Final, Protocol

from agent.containers.nested.nested_processes import Stdio
from agent.core.tasks.nested import Size
from mesos_py.errors import Conflict, InvalidValue

CHUNK_BYTES: Final = 65_536
MAX_LISTENERS: Final = 16
# How long the output of a session's leftovers is awaited. They keep running afterwards.
LINGER_S: Final = 2.0
DISCARDING: Final = (
    b"mesos-py: the command has left a process that still holds its output, "
    b"and the rest of that output is discarded\n"
)


class Kind(enum.Enum):
    """An output stream of the session's process."""

    STDOUT = enum.auto()
    STDERR = enum.auto()


class Listener(Protocol):
    """An observer that receives a copy of the session's output."""

    def on_output(self, kind: Kind, data: bytes) -> None: ...

    def ended(self) -> None:
        """Handle the end of the output."""
        ...


class Session:
    """The descriptors that connect the agent to a session's process.

    Must be used from one event loop. Call both `close_child_fds` and `close` to release them.
    """

    def __init__(self, terminal: Size | None = None, *, has_leftovers: bool = False) -> None:
        """Open pipes, or a terminal of the given size with all output on STDOUT. Raises OSError.

        `has_leftovers` says that the process's background programs may outlive it.
        """
        self.terminal = terminal is not None
        self._has_leftovers = has_leftovers
        self._linger: asyncio.TimerHandle | None = None
        self._listeners: list[Listener] = []
        # Takes over, and must close, each output pipe that still has a writer at the end.
        self.hand_over: Callable[[int], None] = os.close
        # Called when the client has sent all of the input.
        self.on_input_end: Callable[[], None] = lambda: None
        # Resolved by `close`.
        self.closed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        # The process's ends of the pipes or terminal.
        self._child_fds: list[int] = []
        self._writable = asyncio.Event()
        self._input = self._terminal_fd = -1
        self._outputs: dict[Kind, int] = {}
        try:
            if terminal is not None:
                self._open_terminal(terminal)
            else:
                self._open_pipes()
        except BaseException:
            self.close()
            self.close_child_fds()
            raise
        self._exited = self._detached = self._is_cut = False
        # Once the output has ended, the number of bytes left to read from each stream.
        self._unread: dict[Kind, int] | None = None
        self._readable = asyncio.Event()
        self._writing = False

    def _open_pipes(self) -> None:
        reading, self._input = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        self._child_fds.append(reading)
        for kind in Kind:
            self._outputs[kind], writing = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
            self._child_fds.append(writing)

    def _open_terminal(self, size: Size) -> None:
        controller, terminal = os.openpty()
        self._outputs[Kind.STDOUT] = controller
        self._child_fds.append(terminal)
        # Hold the terminal open, so that closing and reopening it does not look like EOF.
        self._terminal_fd = os.dup(terminal)
        os.set_blocking(controller, False)
        # Input needs its own descriptor, because it is polled separately.
        self._input = os.dup(controller)
        if any(size):
            _resize(controller, size)

    def resize(self, size: Size) -> None:
        """Set the terminal's window size. Raise InvalidValue if there is no terminal."""
        if not self.terminal:
            raise InvalidValue("process_io.control.type", "TTY_INFO", "the session has no terminal")
        if self._input >= 0:
            _resize(self._input, size)

    def stdio(self, uid: int, gid: int) -> Stdio:
        """Return paths for the process's stdio, valid until `close_child_fds`.

        The files are chowned to the user, so that the process can reopen them.
        """
        if self.terminal:
            # Otherwise members of the terminal's group could write to it.
            os.fchmod(self._child_fds[0], 0o600)
        for fd in self._child_fds:
            if os.fstat(fd).st_uid != uid:
                os.fchown(fd, uid, gid)
        if self.terminal:
            name = os.ttyname(self._child_fds[0])
            return name, name, name
        # An image's user may differ. Only a process that holds a pipe can reopen it.
        for fd in self._child_fds[1:]:
            os.fchmod(fd, 0o622)
        reading, out, err = (f"/proc/{os.getpid()}/fd/{fd}" for fd in self._child_fds)
        return reading, out, err

    def close_child_fds(self) -> None:
        """Close the agent's copies of the process's descriptors. Idempotent.

        Call this only once the warden has opened them or never will, because the descriptor numbers
        can then be reused.
        """
        while self._child_fds:
            os.close(self._child_fds.pop())

    def mark_exited(self) -> None:
        """Mark the process as exited, which ends the output unless a leftover still holds it."""
        self._exited = True
        if self._is_held_by_leftover():
            # It may be a filter with the last lines, as after `exec > >(tee log)`.
            self._linger = asyncio.get_running_loop().call_later(LINGER_S, self._end_output)
        else:
            self._end_output()
        self._release_terminal()
        self._readable.set()
        self._writable.set()
        if self._detached:
            self.close()

    def _is_held_by_leftover(self) -> bool:
        if not self._has_leftovers or self.terminal or self._child_fds:
            return False
        return any(map(_has_writer, self._outputs.values()))

    def _end_output(self) -> None:
        """Read only the output that is already buffered from now on."""
        self._is_cut = self._is_held_by_leftover()
        self._unread = {kind: self._buffered_bytes(fd) for kind, fd in self._outputs.items()}
        self._readable.set()

    def _buffered_bytes(self, fd: int) -> int:
        """Return the bytes buffered in a pipe, or an upper bound for a terminal."""
        if self.terminal:
            return CHUNK_BYTES
        found: int = struct.unpack("i", fcntl.ioctl(fd, termios.FIONREAD, bytes(4)))[0]
        return found

    def detach(self) -> None:
        """Close the session when the process exits, so that it never sees a broken pipe."""
        self._detached = True

    def close(self) -> None:
        """Close the agent's ends of the streams and notify the listeners. Idempotent."""
        if not self.closed.done():
            self.closed.set_result(None)
        if self._linger is not None:
            self._linger.cancel()
        while self._listeners:
            self._listeners.pop().ended()
        self._close_input()
        self._release_terminal()
        for fd in map(self._outputs.pop, list(self._outputs)):
            is_in_use = not (self.terminal or self._child_fds) and _has_writer(fd)
            (self.hand_over if is_in_use else os.close)(fd)

    def _release_terminal(self) -> None:
        if self._terminal_fd >= 0:
            os.close(self._terminal_fd)
            self._terminal_fd = -1

    # ---- Output --------------------------------------------------------------------

    async def pieces(self) -> AsyncGenerator[tuple[Kind, bytes]]:
        """Yield output chunks until the output ends, passing each to the listeners first.

        Only one reader may iterate at a time.
        """
        while True:
            found = False
            for kind, fd in list(self._outputs.items()):
                limit = CHUNK_BYTES if self._unread is None else self._unread[kind]
                data = _read(fd, limit)
                if data is None:
                    continue
                found = True
                if self._unread is not None:
                    self._unread[kind] -= len(data)
                if not data:
                    os.close(self._outputs.pop(kind))
                    continue
                yield self._publish(kind, data)
            if found:
                # Yield to the event loop, because a fast reader may never block.
                await asyncio.sleep(0)
                continue
            if self._unread is not None or (self._exited and not self._outputs):
                break
            await self._wait_readable()
        if self._is_cut:
            yield self._publish(Kind.STDERR, DISCARDING)

    def _publish(self, kind: Kind, data: bytes) -> tuple[Kind, bytes]:
        for listener in list(self._listeners):
            listener.on_output(kind, data)
        return kind, data

    @contextlib.contextmanager
    def subscribe(self, listener: Listener) -> Iterator[None]:
        """Subscribe a listener to future output. Raise Conflict if there are too many."""
        if len(self._listeners) >= MAX_LISTENERS:
            raise Conflict(f"output: limit of {MAX_LISTENERS} attached clients reached")
        if self.closed.done():
            listener.ended()
        else:
            self._listeners.append(listener)
        try:
            yield
        finally:
            with contextlib.suppress(ValueError):
                self._listeners.remove(listener)

    async def _wait_readable(self) -> None:
        loop = asyncio.get_running_loop()
        self._readable.clear()
        watched = list(self._outputs.values())
        for fd in watched:
            loop.add_reader(fd, self._readable.set)
        try:
            await self._readable.wait()
        finally:
            for fd in watched:
                loop.remove_reader(fd)

    # ---- Input ---------------------------------------------------------------------

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        """Claim the session's input. Raise Conflict if another client holds it."""
        if self._writing:
            raise Conflict("input: another client is already attached")
        self._writing = True
        try:
            yield
        finally:
            self._writing = False

    async def write(self, data: bytes) -> bool:
        """Write all of `data` to stdin, waiting for space. Return False if stdin is closed."""
        left = memoryview(data)
        while left:
            if self._input < 0 or self._exited:
                return False
            try:
                left = left[os.write(self._input, left) :]
            except BlockingIOError:
                await self._wait_writable()
            except OSError as error:
                if error.errno not in (errno.EPIPE, errno.EIO):
                    raise
                return False
        return self._input >= 0

    def end_input(self) -> None:
        """Close the stdin pipe. Does nothing on a terminal, where the client must type EOF."""
        if self.has_input_pipe:
            self._close_input()
            self.on_input_end()

    @property
    def has_input_pipe(self) -> bool:
        """Whether stdin is a pipe whose input has not ended."""
        return not self.terminal and self._input >= 0

    def _close_input(self) -> None:
        if self._input >= 0:
            os.close(self._input)
            self._input = -1
            self._writable.set()

    async def _wait_writable(self) -> None:
        loop = asyncio.get_running_loop()
        fd = self._input
        self._writable.clear()
        loop.add_writer(fd, self._writable.set)
        try:
            await self._writable.wait()
        finally:
            loop.remove_writer(fd)


def _has_writer(fd: int) -> bool:
    hangup = select.poll()
    hangup.register(fd, select.POLLHUP)
    return not hangup.poll(0)


def _read(fd: int, limit: int) -> bytes | None:
    """Read without blocking. Return b"" at EOF, or None if no data is available."""
    if not limit:
        return None
    try:
        return os.read(fd, min(limit, CHUNK_BYTES))
    except BlockingIOError:
        return None
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return b""  # the other side of the terminal is closed


def _resize(fd: int, size: Size) -> None:
    rows, columns = size
    fcntl.ioctl(fd, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
