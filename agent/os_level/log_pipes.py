"""Named pipes between tasks and their log files.

A task that writes to its log files directly loses output in two ways: `> /dev/stdout` truncates the
file, and a write fails while the disk is full. Neither happens to a pipe.

The pipes have names, in WORK_DIR/pipes, so that the agent can take over the copying if the warden
dies. A task holds its pipes open for reading too. It therefore never gets SIGPIPE, and only waits
while no process copies. A pipe is removed when all its data is in the log, which is how the agent
knows that the log is complete. While its log cannot be written, a pipe has the mode bit STALLED,
because changing a mode needs no disk space. Another bit lets any process report lost output.

The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import select
import stat
import time
from collections.abc import Callable, Sequence
from typing import Final

from agent.os_level import sandbox
from mesos_py.host.open_files import raise_open_file_limit

DIRECTORY: Final = "pipes"
# How much of each stream waits in memory while its log cannot be written. Then the task waits.
MAX_UNWRITTEN_BYTES: Final = 4 << 20
RETRY_S: Final = 0.25
STALLED: Final = stat.S_ISVTX
_HAS_LOST_OUTPUT: Final = stat.S_IXUSR
# An extended attribute with the number of bytes that a finished log should have, including its
# rotated parts. It is set if the file has another size.
LENGTH: Final = "user.mesos_py.length"
# The value of LENGTH if a filter was killed before it had passed on all the output.
UNKNOWN_LENGTH: Final = -1
_READ_BYTES: Final = 65536
# Enough to empty the kernel's buffer, but finite if a leftover process keeps writing.
_LAST_READS: Final = 256
_NAMES: Final = (sandbox.STDOUT, sandbox.STDERR)
_OPEN: Final = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW


def path_of(container_id: str, name: str) -> str:
    """Return the path of the pipe to the log `name`, relative to the work directory."""
    return f"{DIRECTORY}/{container_id}.{name}"


def paths_of(container_id: str) -> list[str]:
    return [path_of(container_id, name) for name in _NAMES]


def mark_cut_off(work_dir: str, container_id: str) -> None:
    """Record that some of a running container's output will never reach its logs."""
    for path in paths_of(container_id):
        with contextlib.suppress(OSError):
            mode = os.lstat(f"{work_dir}/{path}").st_mode
            os.chmod(f"{work_dir}/{path}", mode | _HAS_LOST_OUTPUT)  # noqa: PTH101


def add_notice(work_dir: str, container_id: str, text: str) -> None:
    """Add text to a running container's stderr, unless the pipe is full."""
    path = f"{work_dir}/{path_of(container_id, sandbox.STDERR)}"
    with (
        contextlib.suppress(OSError),
        sandbox.closing(os.open(path, _OPEN | os.O_NONBLOCK)) as pipe,
    ):
        os.write(pipe, text.encode())


class _Stream:
    """A pipe, the log that it is copied to, and the data that is between the two."""

    def __init__(
        self, container_id: str, where: Sequence[str], path: str, pipe: int, log: int
    ) -> None:
        self.container_id, self.path, self.pipe, self.log = container_id, path, pipe, log
        self.where = where
        self.unwritten = bytearray()
        self.has_ended = self.has_output = False
        # The length of the whole log, or None if another process has written its beginning.
        self.length: int | None = None

    def read(self) -> bool:
        """Read from the pipe once, and return whether there was any data."""
        try:
            self.unwritten += os.read(self.pipe, _READ_BYTES)
        except BlockingIOError:
            return False
        return True

    def write(self) -> None:
        """Append all unwritten data to the log. Raises OSError, and keeps what is left."""
        while self.unwritten:
            count = os.write(self.log, self.unwritten)
            del self.unwritten[:count]
            self.has_output = True
            if self.length is not None:
                self.length += count

    def replace_log(self, log: int) -> None:
        """Continue in a new file, and start it with the deleted log's content if that is small."""
        with (
            contextlib.suppress(OSError),
            open(f"/proc/self/fd/{self.log}", "rb") as old,  # noqa: PTH123
        ):
            size = os.fstat(old.fileno()).st_size
            if size <= MAX_UNWRITTEN_BYTES:
                self.unwritten[:0] = old.read(size)
                if self.length is not None:
                    self.length -= size
        os.close(self.log)
        self.log = log

    def record_length(self) -> None:
        """Let readers detect that the log differs from what the task printed."""
        length = self.length if self.has_output else None
        if os.fstat(self.pipe).st_mode & _HAS_LOST_OUTPUT:
            length = UNKNOWN_LENGTH
        if length not in (None, os.fstat(self.log).st_size):
            with contextlib.suppress(OSError):  # Extended attributes may be unsupported.
                os.setxattr(self.log, LENGTH, f"{length}".encode())


def _set_stalled(stream: _Stream, is_stalled: bool) -> None:
    with contextlib.suppress(OSError):
        kept = os.fstat(stream.pipe).st_mode & _HAS_LOST_OUTPUT
        os.fchmod(stream.pipe, 0o600 | kept | (STALLED if is_stalled else 0))


class LogPipes:
    """Copies containers' output from their pipes to their logs.

    Call `copy` whenever `fileno()` is readable. `on_stall` gets the ID of a running container whose
    log has become unwritable.

    Attributes:
        earlier_file_limit: The process's limit on open files, if the pipes needed a higher one.
    """

    def __init__(self, work_dir: str, on_stall: Callable[[str], None]) -> None:
        self._on_stall = on_stall
        self._root = os.open(work_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self.earlier_file_limit: tuple[int, int] | None = None
        self._epoll = select.epoll()
        self._timer = os.timerfd_create(time.CLOCK_MONOTONIC, flags=os.TFD_CLOEXEC)
        self._epoll.register(self._timer, select.EPOLLIN)
        self._running: dict[str, list[_Stream]] = {}
        # The streams that epoll watches, by the descriptor of their pipe.
        self._watched: dict[int, _Stream] = {}
        # The streams whose last write failed.
        self._waiting: set[_Stream] = set()

    def fileno(self) -> int:
        return self._epoll.fileno()

    @property
    def has_unwritten(self) -> bool:
        return bool(self._waiting)

    def create(
        self, container_id: str, where: Sequence[str], logs: Sequence[int], owner: tuple[int, int]
    ) -> list[int]:
        """Create a container's pipes, and return its ends, which the caller must close.

        Raises OSError. Call `finish` afterwards in either case.
        """
        with contextlib.ExitStack() as undo:
            ends = []
            for path, log in zip(paths_of(container_id), logs, strict=True):
                self._make_pipe(path)
                self._add(container_id, where, path, log).length = os.fstat(log).st_size
                ends.append(os.open(path, _OPEN, dir_fd=self._root))
                undo.callback(os.close, ends[-1])
                # Only the owner can open a pipe again, as `> /dev/stdout` does.
                os.fchown(ends[-1], *owner)
            undo.pop_all()
        return ends

    def adopt(self, container_id: str, where: Sequence[str]) -> None:
        """Copy a container's output in place of a warden that has died.

        `where` is the path of the container's sandbox. A container may have no pipes.
        """
        if container_id in self._running or any(
            each.container_id == container_id for each in self._waiting
        ):
            return
        for path, name in zip(paths_of(container_id), _NAMES, strict=True):
            if os.access(path, os.F_OK, dir_fd=self._root):
                with sandbox.closing(self._reopen_log(where, name)) as log:
                    _set_stalled(self._add(container_id, where, path, log), False)

    def copy(self) -> None:
        """Copy one read from each pipe that has data, and retry the writes that are due."""
        for fd, _ in self._epoll.poll(0):
            if fd == self._timer:
                self._retry()
            elif (stream := self._watched.get(fd)) is not None and stream.read():
                if stream not in self._waiting:
                    self._write(stream)
                elif len(stream.unwritten) >= MAX_UNWRITTEN_BYTES:
                    self._unwatch(stream)

    def finish(self, container_id: str) -> None:
        """Copy the rest of an exited container's output, and remove its pipes once that is done."""
        for stream in self._running.pop(container_id, ()):
            for _ in range(_LAST_READS):
                if not stream.read():
                    break
            self._unwatch(stream)
            stream.has_ended = True
            self._write(stream)

    def finish_all(self) -> None:
        for container_id in list(self._running):
            self.finish(container_id)

    def close(self) -> None:
        """Stop copying, and leave the pipes of running containers for another process to adopt."""
        for stream in self._waiting.union(*self._running.values()):
            os.close(stream.pipe)
            os.close(stream.log)
        self._epoll.close()
        os.close(self._timer)
        os.close(self._root)

    def _make_pipe(self, path: str) -> None:
        try:
            os.mkfifo(path, 0o600, dir_fd=self._root)
        except FileNotFoundError:
            # Searchable, because some programs resolve /dev/stdout before they open it.
            os.close(sandbox.new_directory(self._root, DIRECTORY, 0o711))
            os.mkfifo(path, 0o600, dir_fd=self._root)

    def _reopen_log(self, where: Sequence[str], name: str) -> int:
        try:
            with sandbox.closing(sandbox.open_directory(self._root, where)) as directory:
                found = os.fstat(directory)
                return sandbox.open_output(directory, name, found.st_uid, found.st_gid)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise
            # The task has put something else in its log's place, and must not wait for it forever.
            return os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)

    def _add(self, container_id: str, where: Sequence[str], path: str, log: int) -> _Stream:
        with contextlib.ExitStack() as undo:
            undo.callback(os.unlink, path, dir_fd=self._root)
            pipe = os.open(path, _OPEN | os.O_NONBLOCK, dir_fd=self._root)
            undo.callback(os.close, pipe)
            stream = _Stream(container_id, where, path, pipe, os.dup(log))
            undo.pop_all()
        self._running.setdefault(container_id, []).append(stream)
        self._watch(stream)
        # Raise the limit only when needed, because it makes each later start slower.
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        if self.earlier_file_limit is None and 2 * stream.log > limit[0]:
            self.earlier_file_limit = limit
            raise_open_file_limit()
        return stream

    def _write(self, stream: _Stream) -> None:
        try:
            # The task has deleted its log, as `rm *` or `git clean` does.
            if not os.fstat(stream.log).st_nlink:
                stream.replace_log(self._reopen_log(stream.where, stream.path.rpartition(".")[2]))
            stream.write()
        except OSError:
            if not self._waiting:
                os.timerfd_settime(self._timer, initial=RETRY_S)
            if stream not in self._waiting and not stream.has_ended:
                _set_stalled(stream, True)
                self._on_stall(stream.container_id)
            self._waiting.add(stream)
            return
        if stream in self._waiting:
            self._waiting.remove(stream)
            _set_stalled(stream, False)
        if not stream.has_ended:
            self._watch(stream)
            return
        stream.record_length()
        os.close(stream.pipe)
        os.close(stream.log)
        with contextlib.suppress(OSError):
            os.unlink(stream.path, dir_fd=self._root)

    def _retry(self) -> None:
        for stream in list(self._waiting):
            self._write(stream)
        # Setting the timer also clears its expiry, and a time of 0 stops it.
        os.timerfd_settime(self._timer, initial=RETRY_S if self._waiting else 0)

    def _watch(self, stream: _Stream) -> None:
        if stream.pipe not in self._watched:
            self._watched[stream.pipe] = stream
            self._epoll.register(stream.pipe, select.EPOLLIN)

    def _unwatch(self, stream: _Stream) -> None:
        if self._watched.pop(stream.pipe, None) is not None:
            self._epoll.unregister(stream.pipe)
