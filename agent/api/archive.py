"""Streaming of a sandbox file or directory for `mesos-py cp`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import threading
from collections.abc import AsyncGenerator, Callable, Generator, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from itertools import chain
from typing import Final

from agent.api.access.sandboxes import SandboxDenied
from agent.os_level.sandbox import closing, open_directory
from agent.sandboxes.logfile import LogFile
from agent.venvs import SHARED_LINK
from mesos_py.errors import MesosPyError, NotFound, Refused
from mesos_py.model.output_paths import NOT_WRITTEN, Selection
from mesos_py.model.project_files import VENV
from mesos_py.model.sandbox_archive import MAX_DEPTH, Kind, Record
from mesos_py.model.task_output import FILES, describe_gap, reuse_response_buffers
from mesos_py.v1.agent_pb2 import LogChunk

CHUNK_BYTES: Final = 512 * 1024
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

    def outputs(self, patterns: Sequence[str]) -> Iterator[Record]:
        """Yield the sandbox with only its logs and what matches `patterns`. Blocks."""
        with self.open_directory([]) as fd:
            if not patterns:
                raise Refused("the task declared no outputs; name a path, as in TASK:PATH")
            unmatched = set(patterns)
            yield Record(Kind.DIRECTORY, mode=stat.S_IMODE(os.fstat(fd).st_mode))
            yield from self._selected(fd, [], Selection([*patterns, *FILES]), unmatched)
        for each in sorted(unmatched):
            yield from _missing(os.fsencode(each.partition("/")[0]), f"{NOT_WRITTEN}: {each}")
        yield Record(Kind.END)

    def _selected(
        self, fd: int, above: list[str], selection: Selection, unmatched: set[str]
    ) -> Iterator[Record]:
        with os.scandir(fd) as entries:
            for entry in entries:
                below, parts = selection.below(entry.name), [*above, entry.name]
                if below.matched:
                    for record in self._entry(fd, entry, parts, len(parts)):
                        # An upload creates a project's output folders, so those prove nothing.
                        if record.kind not in (Kind.DIRECTORY, Kind.END):
                            unmatched.difference_update(below.matched)
                        yield record
                elif below.includes(is_folder=entry.is_dir(follow_symlinks=False)):
                    with self.open_directory(parts) as inner:
                        records = self._selected(inner, parts, below, unmatched)
                        if (first := next(records, None)) is not None:
                            mode = stat.S_IMODE(os.fstat(inner).st_mode)
                            yield Record(Kind.DIRECTORY, os.fsencode(entry.name), mode=mode)
                            yield from chain([first], records, [Record(Kind.END)])

    def _directory(self, fd: int, name: bytes, parts: list[str], depth: int) -> Iterator[Record]:
        yield Record(Kind.DIRECTORY, name, mode=stat.S_IMODE(os.fstat(fd).st_mode))
        with os.scandir(fd) as entries:
            for entry in entries:
                if parts or entry.name != VENV or not _is_built_by_agent(fd):
                    yield from self._entry(fd, entry, [*parts, entry.name], depth + 1)
        yield Record(Kind.END)

    def _entry(
        self, parent: int, entry: os.DirEntry[str], parts: list[str], depth: int
    ) -> Iterator[Record]:
        name = os.fsencode(entry.name)
        with contextlib.ExitStack() as stack:
            try:
                if entry.is_symlink():
                    records = iter([Record(Kind.LINK, name, os.readlink(name, dir_fd=parent))])
                elif entry.is_file(follow_symlinks=False):
                    file = stack.enter_context(contextlib.closing(self.open_file(parts)))
                    records = _file_records(file, name)
                elif not entry.is_dir(follow_symlinks=False):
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


def _is_built_by_agent(sandbox: int) -> bool:
    """Return whether a sandbox's virtual environment is the agent's, which works nowhere else."""
    try:
        with closing(open_directory(sandbox, [VENV])) as fd:
            return bool(os.readlink(SHARED_LINK, dir_fd=fd))
    except OSError:
        return False


def _missing(name: bytes, reason: str) -> Iterator[Record]:
    yield Record(Kind.MISSING, name, reason.encode(errors="replace"))


def _file_records(file: LogFile, name: bytes) -> Iterator[Record]:
    """Yield a file up to its present size, so that the copy ends even if the file keeps growing."""
    at, (first, _, end) = 0, file.bounds()
    yield Record(Kind.FILE, name, mode=stat.S_IMODE(os.fstat(file.fd).st_mode), size=end - first)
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
