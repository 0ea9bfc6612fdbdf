"""Write another task's outputs to a sandbox, in the fetcher subprocess."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from agent.fetcher.archives import write_all
from agent.fetcher.tree import Tree, UnsafeEntry
from mesos_py.model.output_paths import Selection
from mesos_py.model.sandbox_archive import Kind, Record, malformed

_WRITEBACK_BYTES: Final = 32 << 20


class Restorer:
    """A reader of one sandbox archive, whose files replace those of the same names.

    `progress` receives the bytes written so far. `skipped` receives the path and the reason for
    each entry that cannot be copied.
    """

    def __init__(
        self,
        records: Iterator[Record],
        tree: Tree,
        progress: Callable[[int], None],
        skipped: Callable[[str, str], None],
    ) -> None:
        self._records, self._tree = records, tree
        self._progress, self._skipped = progress, skipped
        self._written = 0

    def run(self, exclude: Sequence[str]) -> None:
        """Write the archive, without the paths that the patterns in `exclude` select.

        Raises MesosPyError if the archive is incomplete, UnsafeEntry or OSError.
        """
        self._next(Kind.DIRECTORY)
        self._contents([], Selection(exclude))

    def _next(self, *expected: Kind) -> Record:
        record = next(self._records, None)
        if record is None or record.kind not in expected:
            raise malformed("it ends early, or a file changed while it was read")
        return record

    def _contents(self, above: list[str], excluded: Selection) -> None:
        kinds = Kind.FILE, Kind.DIRECTORY, Kind.LINK, Kind.MISSING, Kind.END
        while (record := self._next(*kinds)).kind is not Kind.END:
            parts = [*above, name := os.fsdecode(record.name)]
            if name in ("", ".", "..") or "/" in name or "\0" in name:
                raise UnsafeEntry(f"{name!r} is not a file name")
            # Many empty files are progress too.
            self._progress(self._written or 1)
            if (below := excluded.below(name)).matched:
                self._pass_over(record)
            elif record.kind is Kind.FILE:
                self._file(record, parts)
            elif record.kind is Kind.DIRECTORY:
                self._directory(record, parts, below)
            elif record.kind is Kind.MISSING:
                self._skipped("/".join(parts), record.data.decode(errors="replace"))
            else:
                try:
                    self._tree.symlink(parts, os.fsdecode(record.data))
                except UnsafeEntry:
                    self._skipped("/".join(parts), "is a link that leads out of the sandbox")

    def _pass_over(self, record: Record) -> None:
        depth = int(record.kind in (Kind.FILE, Kind.DIRECTORY))
        while depth:
            kind = self._next(*Kind).kind
            depth += (kind in (Kind.FILE, Kind.DIRECTORY)) - (kind in (Kind.END, Kind.ABORT))
            self._progress(self._written or 1)

    def _file(self, record: Record, parts: list[str]) -> None:
        fd = self._tree.file(parts, record.mode & 0o777)
        try:
            size = queued = 0
            while (part := self._next(Kind.DATA, Kind.END)).kind is Kind.DATA:
                write_all(fd, part.data)
                size += len(part.data)
                if size - queued >= _WRITEBACK_BYTES:
                    # For pages that are still dirty, this only starts the write to disk. Little is
                    # then left for the flush at the end.
                    os.posix_fadvise(fd, queued, size - queued, os.POSIX_FADV_DONTNEED)
                    queued = size
                self._written += len(part.data)
                self._progress(self._written)
            _set_time(fd, record)
        finally:
            os.close(fd)

    def _directory(self, record: Record, parts: list[str], excluded: Selection) -> None:
        fd = self._tree.directory(parts, record.mode & 0o777)
        try:
            self._contents(parts, excluded)
            _set_time(fd, record)
        finally:
            os.close(fd)


def _set_time(fd: int, record: Record) -> None:
    # Programs often find their latest checkpoint by its modification time.
    os.utime(fd, ns=(record.mtime_ns, record.mtime_ns))
