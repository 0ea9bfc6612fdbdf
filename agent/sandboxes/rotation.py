"""Size-based rotation of running tasks' stdout and stderr.

Tasks write to their logs directly. When a log is too large, its start is copied to "stdout.1",
older parts are renumbered, and the copied range is removed. On ext4 and XFS, this is lossless
(fallocate with COLLAPSE_RANGE). Elsewhere the file is truncated after the copy, which loses
anything written in the microseconds between the two.

A followed log (`mesos-py run`) keeps its undelivered bytes in the file, up to a backlog limit.
A log that is a declared output is not rotated.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import os
import stat
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Protocol

from agent.os_level import sandbox
from agent.sandboxes.logfile import START, Extent, RotationState, load_rotation_state, part_name
from mesos_py.base import syscalls
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.sandboxes")

# Large, growing logs are checked often enough for a writer of this speed.
_FAST_BYTES_PER_S: Final = 1 << 30
_MIN_PAUSE_S: Final = 0.01
# All others are checked less often as their number grows, but at least this often.
SWEEP_EVERY_S: Final = 2.0
_SWEEP_S_PER_CONTAINER: Final = 0.002
CHUNK_BYTES: Final = 1 << 20
# Number of cached rotation states. Evicted ones are rebuilt from disk.
MAX_KNOWN: Final = 10_000
_COLLAPSE_RANGE: Final = 0x08
_NAMES: Final = (sandbox.STDOUT, sandbox.STDERR)
_COPYING: Final = ".rotating-"
# A log that is rotated in one piece keeps at most this many times the size limit.
_MAX_PART_FACTOR: Final = 2


@dataclass(frozen=True)
class Limits:
    """Log rotation settings. A `max_bytes` of 0 disables rotation."""

    max_bytes: int = 100 << 20
    max_parts: int = 3
    max_backlog_bytes: int = 2 << 30


class LiveContainer(Protocol):
    """The view of a running container that log rotation needs."""

    @property
    def output_followed(self) -> bool: ...

    def is_output(self, name: str) -> bool: ...

    def log_directories(self) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield a unique name and a work-directory path for each directory that has logs."""
        ...


class Rotator:
    """Rotates the logs under a work directory. `sweep` blocks and must not run concurrently."""

    def __init__(
        self,
        work_dir: str,
        limits: Limits,
        live: Callable[[], Mapping[str, LiveContainer]],
        metrics: Metrics,
    ) -> None:
        self._work_dir = work_dir
        self._limits = limits
        self._live = live
        self._lock = threading.Lock()
        self._known: OrderedDict[tuple[str, str], RotationState] = OrderedDict()
        self._running: Container[str] = ()
        # Container id -> retry time after a failed rotation, which is logged only once.
        self._failed: dict[str, float] = {}
        self._rotations = metrics.counter("log_rotations_total", "Task log rotations")

    def cuts(self, container_id: str, name: str, directory: int) -> RotationState:
        """Return the shared rotation state of a log in the sandbox `directory`. Thread-safe."""
        key = (container_id, name)
        with self._lock:
            cuts = self._known.get(key)
        if cuts is not None:
            return cuts
        found = load_rotation_state(directory, name)
        with self._lock:
            # Another thread may have added it, and rotated the log, in the meantime.
            cuts = self._known.setdefault(key, found)
            if len(self._known) > MAX_KNOWN:
                oldest = next(iter(self._known))
                if oldest[0] in self._running:
                    # Its readers and the rotation must keep sharing one object.
                    self._known.move_to_end(oldest)
                else:
                    del self._known[oldest]
        return cuts

    async def run(self) -> None:
        """Rotate oversized logs periodically until cancelled."""
        pause_s = min(max(self._limits.max_bytes / _FAST_BYTES_PER_S, _MIN_PAUSE_S), SWEEP_EVERY_S)
        due: Mapping[str, tuple[str, ...]] = {}
        followed: set[str] = set()
        outputs: set[tuple[str, str]] = set()
        full_sweep_s = 0.0
        while self._limits.max_bytes:
            await asyncio.sleep(pause_s)
            if time.monotonic() >= full_sweep_s:
                live = self._live()
                # Take copies, because the event loop changes the originals during the sweep.
                due = dict(path for each in live.values() for path in each.log_directories())
                followed = {name for name, each in live.items() if each.output_followed}
                outputs = {
                    (key, n) for key, each in live.items() for n in _NAMES if each.is_output(n)
                }
                self._running = due
                self._failed = {name: at for name, at in self._failed.items() if name in due}
                interval_s = min(len(due) * _SWEEP_S_PER_CONTAINER, SWEEP_EVERY_S)
                full_sweep_s = time.monotonic() + interval_s
            try:
                if due:
                    due = await asyncio.to_thread(self.sweep, due, followed, outputs)
            except Exception as error:
                log.exception("rotation of logs failed", error=error)
                await asyncio.sleep(SWEEP_EVERY_S)

    def sweep(
        self,
        live: Mapping[str, tuple[str, ...]],
        followed: Container[str] = (),
        outputs: Container[tuple[str, str]] = (),
    ) -> dict[str, tuple[str, ...]]:
        """Rotate the logs that are too large, and return the containers to check again soon."""
        busy = {}
        for container_id, parts in live.items():
            if self._failed.get(container_id, 0.0) > time.monotonic():
                continue
            path = "/".join((self._work_dir, *parts))
            for name in _NAMES:
                if (container_id, name) in outputs:
                    continue
                # The agent owns the sandbox's ancestors, so only the file can be a symlink.
                try:
                    found = os.lstat(f"{path}/{name}")
                except OSError:
                    continue
                if stat.S_ISREG(found.st_mode) and found.st_size > self._limits.max_bytes:
                    self._rotate(container_id, parts, name, container_id in followed)
                known = self._known.get((container_id, name))
                written = found.st_size + (known.cut if known else 0)
                if (
                    written > self._limits.max_bytes // 8
                    and time.time() - found.st_mtime < SWEEP_EVERY_S
                ):
                    busy[container_id] = parts
        return busy

    def _rotate(self, container_id: str, parts: tuple[str, ...], name: str, followed: bool) -> None:
        try:
            with (
                sandbox.open_root(self._work_dir) as root,
                sandbox.closing(sandbox.open_directory(root, parts)) as directory,
            ):
                cuts = self.cuts(container_id, name, directory)
                count = enforce_limits(directory, name, cuts, self._limits, followed=followed)
        except OSError as error:
            if container_id not in self._failed:
                log.warning("log cannot be rotated", container=container_id, file=name, error=error)
            self._failed[container_id] = time.monotonic() + SWEEP_EVERY_S
            return
        if count:
            self._rotations.inc(count)
            log.debug("log rotated", container=container_id, file=name)


def enforce_limits(
    directory: int, name: str, cuts: RotationState, limits: Limits, *, followed: bool
) -> int:
    """Rotate an oversized log and return the number of parts made.  Raises OSError."""
    with _open_log(directory, name) as (fd, found):
        block = os.fstatvfs(fd).f_bsize
        lossless = _can_collapse(fd)
    if not lossless:
        if followed and found.st_size <= limits.max_backlog_bytes:
            return 0
        rotate(directory, name, cuts, limits)
        # These parts can exceed the size limit, so fewer of them may fit.
        while len(cuts.parts) > 1 and (
            sum(part.size for part in cuts.parts) > limits.max_parts * limits.max_bytes
        ):
            cuts.parts.pop()
            with contextlib.suppress(FileNotFoundError):
                os.unlink(part_name(name, len(cuts.parts) + 1), dir_fd=directory)
        return 1
    movable = found.st_size - 1
    if followed:
        overflow = found.st_size - limits.max_backlog_bytes
        movable = min(movable, max(cuts.delivered - cuts.cut, overflow, 0))
    part = max(block, limits.max_bytes // block * block)
    count = min(movable // part, limits.max_parts)
    # Parts that would be deleted at once are not copied.
    skipped = (movable // part - count) * part
    for _ in range(count):
        rotate(directory, name, cuts, limits, (skipped, skipped + part))
        skipped = 0
    return count


@contextlib.contextmanager
def _open_log(directory: int, name: str) -> Iterator[tuple[int, os.stat_result]]:
    flags = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    with sandbox.closing(os.open(name, flags, dir_fd=directory)) as fd:
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode) or found.st_nlink != 1:
            raise OSError(errno.EACCES, "is not a regular file, or has hard links", name)
        yield fd, found


def rotate(
    directory: int,
    name: str,
    cuts: RotationState,
    limits: Limits,
    span: tuple[int, int] | None = None,
) -> None:
    """Move a block-aligned `span` of the file (default: its end) into a new part.

    Bytes before the span are discarded.  Raises OSError; the log is unchanged then.
    """
    with _open_log(directory, name) as (fd, found):
        if span is None:
            block = os.fstatvfs(fd).f_bsize
            # A collapsed range must end before the end of the file.
            whole = (found.st_size - 1) // block * block
            span = max(0, whole - min(_MAX_PART_FACTOR, limits.max_parts) * limits.max_bytes), whole
        start, whole = span
        copying = _COPYING + name
        out = _create_like(directory, copying, found)
        with sandbox.closing(out), contextlib.ExitStack() as held:
            # Freeing the oldest part is slow.  Defer it, because a crash between the renames
            # and the cut leaves the log's positions wrong.
            with contextlib.suppress(OSError):
                oldest = part_name(name, limits.max_parts)
                held.callback(os.close, sandbox.open_file(directory, [oldest]))
            try:
                _copy(fd, out, start, whole)
                with contextlib.suppress(OSError):  # xattrs may be unsupported
                    os.setxattr(out, START, b"%d" % (cuts.cut + start))
                cuts.version += 1
                try:
                    # Put the copy in place before removing any data.
                    _shift(directory, name, cuts, limits.max_parts)
                    _rename(directory, copying, part_name(name, 1))
                    at = whole
                    if not _collapse(fd, whole):
                        cuts.lossy = True
                        at = _copy_to_the_end(fd, out, whole)
                        os.ftruncate(fd, 0)
                    cuts.parts.insert(0, Extent(cuts.cut + start, at - start))
                    cuts.cut += at
                except BaseException:
                    cuts.parts.clear()
                    raise
                finally:
                    cuts.version += 1
            except BaseException:
                with contextlib.suppress(OSError):
                    os.unlink(copying, dir_fd=directory)
                raise


def _create_like(directory: int, name: str, like: os.stat_result) -> int:
    """Create or replace a file with the same owner as `like`, and return its descriptor."""
    with contextlib.suppress(FileNotFoundError):
        os.unlink(name, dir_fd=directory)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    fd = os.open(name, flags, 0o644, dir_fd=directory)
    try:
        if (like.st_uid, like.st_gid) != (os.geteuid(), os.getegid()):
            os.fchown(fd, like.st_uid, like.st_gid)
    except BaseException:
        os.close(fd)
        raise
    return fd


def _copy(fd: int, out: int, at: int, end: int) -> int:
    """Copy from offset `at` up to `end` or EOF, and return the offset reached."""
    while at < end:
        count = syscalls.copy_file_range(fd, out, min(CHUNK_BYTES, end - at), at)
        if not count:
            break
        at += count
    return at


def _copy_to_the_end(fd: int, out: int, at: int) -> int:
    while (end := os.fstat(fd).st_size) > at:
        reached = _copy(fd, out, at, end)
        if reached == at:
            break
        at = reached
    return at


def _collapse(fd: int, length: int) -> bool:
    """Remove the first `length` bytes of a file in place. Return whether it succeeded."""
    if not length:
        return False
    libc = ctypes.CDLL(None, use_errno=True)
    offset = ctypes.c_int64
    return bool(libc.fallocate(fd, _COLLAPSE_RANGE, offset(0), offset(length)) == 0)


def _can_collapse(fd: int) -> bool:
    """Probe with an unaligned range, which file systems with support reject as invalid."""
    ctypes.set_errno(0)
    _collapse(fd, 1)
    return ctypes.get_errno() == errno.EINVAL


def _shift(directory: int, name: str, cuts: RotationState, keep: int) -> None:
    """Renumber the rotated parts to free number 1, deleting the oldest."""
    del cuts.parts[keep - 1 :]
    # Renaming over an existing file makes ext4 flush the new one, which stalls the rotation.
    with contextlib.suppress(FileNotFoundError):
        os.unlink(part_name(name, keep), dir_fd=directory)
    for number in range(keep, 1, -1):
        with contextlib.suppress(FileNotFoundError):
            _rename(directory, part_name(name, number - 1), part_name(name, number))


def _rename(directory: int, old: str, new: str) -> None:
    os.rename(old, new, src_dir_fd=directory, dst_dir_fd=directory)
