"""Convert the archives that agents send into one ZIP stream."""

from __future__ import annotations

import contextlib
import io
import itertools
import re
import stat
import time
import zipfile
from typing import IO, Final

from mesos_py.model.sandbox_archive import Kind, Record, malformed

# Lists everything that the archive lacks. A complete archive has no such file.
INCOMPLETE: Final = "INCOMPLETE.txt"


class _Buffer(io.RawIOBase):
    """A stream that cannot seek, so that `zipfile` writes each entry's size after its data."""

    def __init__(self) -> None:
        self.parts: list[bytes] = []

    def write(self, data: object) -> int:
        assert isinstance(data, bytes)
        self.parts.append(data)
        return len(data)


class Archive:
    """A ZIP file below one folder, built from the records of sandbox archives."""

    def __init__(self, root: str) -> None:
        self._root, self._buffer = root, _Buffer()
        self._zip = zipfile.ZipFile(self._buffer, "w")
        self._folder = ""
        self._ignored: str | None = None
        # The path of each open folder, and last the path of the open file.
        self._open: list[str] = []
        self._file: IO[bytes] | None = None
        self.gaps: list[str] = []

    def begin(self, folder: str, ignored: str | None) -> None:
        """Put the next sandbox into `folder`. Do not report gaps that start with `ignored`."""
        self._folder, self._ignored = folder, ignored

    def lacks(self, path: str, reason: str) -> None:
        self.gaps.append(f"{path or '.'}: {reason}")

    def require_closed(self) -> None:
        if self._open:
            raise malformed("it ended early")

    def add(self, record: Record) -> None:
        if record.kind is Kind.DIRECTORY and not self._open:
            self._open.append(self._folder)
        elif not self._open or (self._file is None and record.kind is Kind.DATA):
            raise malformed("a record is out of place")
        elif self._file is not None:
            self._continue_file(self._file, record)
        elif record.kind in (Kind.END, Kind.ABORT):
            self._close(record)
        elif record.kind is Kind.MISSING:
            reason = record.data.decode(errors="replace")
            if self._ignored is None or not reason.startswith(self._ignored):
                self.lacks(self._path(record) if record.name else self._open[-1], reason)
        else:
            self._add_entry(record, self._path(record))

    def _continue_file(self, file: IO[bytes], record: Record) -> None:
        if record.kind is Kind.DATA:
            file.write(record.data)
        elif record.kind is Kind.MISSING:
            self.lacks(self._open[-1], record.data.decode(errors="replace"))
        elif record.kind in (Kind.END, Kind.ABORT):
            file.close()
            self._file = None
            self._close(record)
        else:
            raise malformed("a record is out of place")

    def _close(self, record: Record) -> None:
        path = self._open.pop()
        if record.kind is Kind.ABORT:
            self.lacks(path, record.data.decode(errors="replace"))

    def _path(self, record: Record) -> str:
        if record.name in (b"", b".", b"..") or re.search(rb"[/\0]", record.name):
            raise malformed("a name is not a path component")
        # Windows reads a backslash as a separator, and ZIP has no names that are not UTF-8.
        name = record.name.decode(errors="backslashreplace").replace("\\", "%")
        return self._unused(f"{self._open[-1]}/{name}".removeprefix("/"))

    def _unused(self, path: str) -> str:
        """Lengthen a path until no entry has it."""
        while any(f"{self._root}/{path}{end}" in self._zip.NameToInfo for end in ("", "/")):
            path += "_"
        return path

    def _stays_inside(self, target: bytes) -> bool:
        """Return whether a link in the open folder points into the sandbox.

        A `..` may only lead the path. After a name, it could follow another link out.
        """
        parts = target.split(b"/")
        ups = len(list(itertools.takewhile(b"..".__eq__, parts)))
        return bool(parts[0]) and ups < len(self._open) and b".." not in parts[ups:]

    def _add_entry(self, record: Record, path: str) -> None:
        if record.kind is Kind.LINK:
            if not self._stays_inside(record.data):
                self.lacks(path, "is a link that leads out of the results")
            else:
                self._zip.writestr(self._info(path, stat.S_IFLNK | 0o777), record.data)
            return
        self._open.append(path)
        mode, modified_s = stat.S_IMODE(record.mode) & 0o777, record.mtime_ns / 1e9
        if record.kind is Kind.DIRECTORY:
            self._zip.writestr(self._info(f"{path}/", stat.S_IFDIR | mode | 0o700, modified_s), b"")
        else:
            info = self._info(path, stat.S_IFREG | mode, modified_s)
            # `zipfile` chooses the 64-bit format by the expected size.
            info.file_size = record.size
            self._file = self._zip.open(info, "w")

    def _info(self, path: str, mode: int, modified_s: float | None = None) -> zipfile.ZipInfo:
        info = zipfile.ZipInfo(f"{self._root}/{path}")
        info.external_attr = mode << 16
        with contextlib.suppress(OverflowError, OSError):
            if 1980 <= (moment := time.localtime(modified_s)).tm_year <= 2107:
                info.date_time = moment[:6]
        return info

    def add_text(self, name: str, text: str) -> None:
        """Add a file that describes the results, beside any file of the run that has its name."""
        self._zip.writestr(self._info(self._unused(name), stat.S_IFREG | 0o644), text)

    def take(self) -> bytes:
        """Return the bytes that have been written since the last call."""
        data = b"".join(self._buffer.parts)
        self._buffer.parts.clear()
        return data

    def finish(self) -> bytes:
        if self.gaps:
            self.add_text(INCOMPLETE, "".join(f"{each}\n" for each in self.gaps))
        self._zip.close()
        return self.take()
