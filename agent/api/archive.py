"""Streaming of a sandbox file or directory for `mesos-py cp`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import threading
from collections.abc import AsyncGenerator, Callable, Generator, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import repeat
from typing import Final

from agent.api.access.sandboxes import SandboxDenied
from agent.os_level.sandbox import closing, open_directory
from agent.sandboxes.logfile import LogFile
from agent.sandboxes.result_trees import Tree
from agent.sandboxes.results import Kept
from mesos_py.errors import MesosPyError, NotFound, Refused
from mesos_py.model.output_paths import NOT_WRITTEN
from mesos_py.model.project_files import VENV
from mesos_py.model.sandbox_archive import GIVEN, MAX_DEPTH, OUTPUTS, Kind, Record
from mesos_py.model.task_output import describe_gap, reuse_response_buffers
from mesos_py.v1.agent_pb2 import LogChunk

CHUNK_BYTES: Final = 1024 * 1024
# Bounds how long a directory of tiny files occupies a worker thread.
_CHUNK_RECORDS: Final = 1500


@dataclass(frozen=True)
class Archiver:
    """Reads a sandbox's files as archive records.

    `open_file` and `open_directory` authorize each path and do not follow symbolic links.
    """

    open_file: Callable[[list[str]], LogFile]
    open_directory: Callable[[list[str]], AbstractContextManager[int]]

    def records(self, parts: list[str]) -> Iterator[Record]:
        """Yield the archive records for the file or directory at the path `parts`.

        This does blocking I/O, and raises an error if the top-level path cannot be read.
        """
        with contextlib.ExitStack() as stack:
            try:
                fd = stack.enter_context(self.open_directory(parts))
            except NotFound, Refused:
                if not parts:
                    raise
                file = stack.enter_context(contextlib.closing(self.open_file(parts)))
                yield from _file_records(file, b"")
            else:
                yield from self._directory(fd, b"", parts, 0)

    def tree(self, path: str, kept: Kept) -> Tree:
        """Return the sandbox at `path`, as far as the caller may read it."""
        return Tree(path, kept, self._open_folder)

    def outputs(self, path: str, kept: Kept, kind: str) -> Iterator[Record]:
        """Yield the outputs of the sandbox at `path`. Blocks.

        `kind` is one of the virtual paths in `sandbox_archive`.
        """
        tree = self.tree(path, kept)
        with self.open_directory([]) as fd:
            yield _head(Kind.DIRECTORY, b"", os.fstat(fd))
        patterns, unmatched, has_files, depth = tree.patterns(), set(kept.patterns), False, 0
        for entry in tree.outputs(list(patterns), kind):
            yield from repeat(Record(Kind.END), depth - len(entry.parts) + 1)
            depth = len(entry.parts) - (not entry.is_entered)
            if entry.is_entered:
                yield _head(Kind.DIRECTORY, os.fsencode(entry.parts[-1]), entry.found)
                continue
            # An upload creates a project's output folders, so only other entries prove something.
            has_files = True
            unmatched.difference_update(patterns[each] for each in entry.declared)
            if target := tree.relative_target(entry):
                yield Record(Kind.LINK, os.fsencode(entry.parts[-1]), os.fsencode(target))
            else:
                yield from self._entry(entry.parent, entry.found.st_mode, entry.parts, depth + 1)
        yield from repeat(Record(Kind.END), depth)
        for each in sorted(unmatched) if kind == OUTPUTS else ():
            yield from _missing(os.fsencode(each.partition("/")[0]), f"{NOT_WRITTEN}: {each}")
        if kind == GIVEN and not has_files:
            raise NotFound("outputs", ", ".join(kept.patterns) or "*", "the task wrote no file")
        yield Record(Kind.END)

    @contextlib.contextmanager
    def _open_folder(self, parts: list[str]) -> Iterator[int]:
        """Open a folder for `Tree`. If that fails, `_entry` tries again and reports the reason."""
        with contextlib.ExitStack() as stack:
            try:
                fd = stack.enter_context(self.open_directory(parts))
            except (SandboxDenied, MesosPyError) as error:
                raise OSError(str(error)) from error
            yield fd

    def _directory(self, fd: int, name: bytes, parts: list[str], depth: int) -> Iterator[Record]:
        yield _head(Kind.DIRECTORY, name, os.fstat(fd))
        with os.scandir(fd) as entries:
            for entry in entries:
                if parts or entry.name != VENV or not _has_environment(fd):
                    yield from self._entry(fd, _type_of(entry), [*parts, entry.name], depth + 1)
        yield Record(Kind.END)

    def _entry(self, parent: int, mode: int, parts: list[str], depth: int) -> Iterator[Record]:
        name = os.fsencode(parts[-1])
        with contextlib.ExitStack() as stack:
            try:
                if stat.S_ISLNK(mode):
                    records = iter([Record(Kind.LINK, name, os.readlink(name, dir_fd=parent))])
                elif stat.S_ISREG(mode):
                    file = stack.enter_context(contextlib.closing(self.open_file(parts)))
                    records = _file_records(file, name)
                elif not stat.S_ISDIR(mode):
                    records = _missing(name, "is a FIFO, socket or device")
                elif depth > MAX_DEPTH:
                    records = _missing(name, f"is more than {MAX_DEPTH} levels deep")
                else:
                    fd = stack.enter_context(self.open_directory(parts))
                    records = self._directory(fd, name, parts, depth)
            except SandboxDenied:
                records = _missing(name, "is private to another user")
            except MesosPyError as error:
                records = _missing(name, error.message)
            except OSError as error:
                records = _missing(name, f"cannot be read: {error.strerror}")
            yield from records


def _type_of(entry: os.DirEntry[str]) -> int:
    """Return the type bits of an entry's mode, without a system call."""
    if entry.is_symlink():
        return stat.S_IFLNK
    return stat.S_IFREG if entry.is_file() else stat.S_IFDIR if entry.is_dir() else 0


def _head(kind: Kind, name: bytes, found: os.stat_result) -> Record:
    return Record(kind, name, b"%d" % found.st_mtime_ns, stat.S_IMODE(found.st_mode))


def _has_environment(sandbox: int) -> bool:
    """Return whether a sandbox's `.venv` is a virtual environment, which works nowhere else."""
    try:
        with closing(open_directory(sandbox, [VENV])) as fd:
            return os.access("pyvenv.cfg", os.F_OK, dir_fd=fd, follow_symlinks=False)
    except OSError:
        return False


def _missing(name: bytes, reason: str) -> Iterator[Record]:
    yield Record(Kind.MISSING, name, reason.encode(errors="replace"))


def _file_records(file: LogFile, name: bytes) -> Iterator[Record]:
    """Yield a file up to its present size, so that the copy ends even if the file keeps growing."""
    at, (first, _, end) = 0, file.bounds()
    yield _head(Kind.FILE, name, os.fstat(file.fd))._replace(size=end - first)
    while at < end:
        start, data = file.read(at, min(CHUNK_BYTES, end - at))
        if start > at:
            yield from _missing(b"", describe_gap(at, start))
        elif not data:
            yield Record(Kind.ABORT, data=b"was truncated during the copy")
            return
        yield Record(Kind.DATA, data=data)
        at = start + len(data)
    if file.lossy:
        yield from _missing(b"", "log rotation may have lost output")
    if damage := file.damage():
        yield from _missing(b"", damage)
    yield Record(Kind.END)


async def stream(records: Generator[Record]) -> AsyncGenerator[LogChunk]:
    """Run a blocking generator in worker threads, and yield its records in chunks."""
    # After a cancellation, a thread may still be reading `records`. The lock keeps the generator
    # from being closed until that read ends.
    lock = threading.Lock()

    def read() -> bytes:
        batch, size = [], 0
        with lock:
            for record in records:
                batch.append(record.encode())
                size += len(batch[-1])
                if size >= CHUNK_BYTES or len(batch) >= _CHUNK_RECORDS:
                    break
        return b"".join(batch)

    def close() -> None:
        with lock:
            records.close()

    reuse_response_buffers()
    offset = 0
    try:
        while data := await asyncio.to_thread(read):
            yield LogChunk(offset=offset, data=data)
            offset += len(data)
    finally:
        await asyncio.shield(asyncio.to_thread(close))
