"""Extraction of an untrusted sandbox archive.

Every entry is created relative to its parent directory's file descriptor, so no file name or
symlink can redirect a write.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import unicodedata
from collections.abc import Callable, Iterator
from itertools import dropwhile
from pathlib import Path
from typing import BinaryIO, Final

from mesos_py.base import umask
from mesos_py.errors import MesosPyError, shown
from mesos_py.model.copy_names import TEMPORARY_PREFIX
from mesos_py.model.sandbox_archive import MAX_DEPTH, Kind, Record, malformed

# Excludes the setuid, setgid and sticky bits.
_PERMISSIONS: Final = 0o777
_NAME_CLASH: Final = (
    "has a name that this file system cannot tell from another in the folder; "
    "copy it separately, under a new name"
)


class Placement:
    """The treatment of what exists at the destination. This class replaces existing files."""

    def enter(self, path: Path, *, is_new: bool) -> None:
        """Prepare to write into a folder, which exists by now. Raises MesosPyError to refuse."""

    def install(self, parent: int, temporary: bytes, path: Path) -> None:
        """Make the complete file or link `temporary`, in the folder `parent`, appear at `path`."""
        os.replace(temporary, os.fsencode(path.name), src_dir_fd=parent, dst_dir_fd=parent)


class Extractor:
    """An extractor of one sandbox archive.

    `warn` is called with the path and the reason for each entry that cannot be copied.

    Attributes:
        root: The first record, a FILE or DIRECTORY.
    """

    def __init__(self, records: Iterator[Record], warn: Callable[[str, str], None]) -> None:
        self._records = records
        self._warn = warn
        self._placement = Placement()
        self._permissions = _PERMISSIONS & ~umask.current()
        self.root = self._next(Kind.FILE, Kind.DIRECTORY)

    def extract(self, directory: Path, name: str, placement: Placement | None = None) -> None:
        """Write the archive as `name` in an existing directory. Raises MesosPyError or OSError."""
        self._placement = placement or self._placement
        fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._entry(self.root._replace(name=os.fsencode(name)), fd, str(directory / name), 0)
        finally:
            os.close(fd)

    def write_content(self, out: BinaryIO, path: str) -> bool:
        """Write the current file's data. Return False if the agent aborted sending the file."""
        while True:
            record = self._next(Kind.DATA, Kind.END, Kind.ABORT, Kind.MISSING)
            if record.kind is Kind.DATA:
                out.write(record.data)
            elif record.kind is not Kind.END:
                self._warn(path, record.data.decode(errors="replace"))
            if record.kind in (Kind.END, Kind.ABORT):
                out.flush()
                return record.kind is Kind.END

    def _next(self, *expected: Kind) -> Record:
        record = next(self._records, None)
        if record is None:
            raise malformed("it ends early")
        if record.kind not in expected:
            raise malformed(f"unexpected {record.kind.name} record")
        return record

    def _entry(self, record: Record, parent: int, path: str, depth: int) -> None:
        try:
            if record.kind is Kind.FILE:
                self._file(record, parent, path)
            elif record.kind is Kind.DIRECTORY:
                self._directory(record, parent, path, depth)
            elif record.kind is Kind.MISSING:
                self._warn(path, record.data.decode(errors="replace"))
            elif _stays_inside(record.data, depth):
                _check_replaceable(parent, record.name)
                with _temporary_name(parent) as temporary:
                    os.symlink(record.data, temporary, dir_fd=parent)
                    self._placement.install(parent, temporary, Path(path))
            else:
                target = shown(os.fsdecode(record.data))
                self._warn(path, f"is a link to {target}, which may be outside the copy")
        except OSError as error:
            raise MesosPyError(f"cannot write {path!r}: {error.strerror}") from None

    def _file(self, record: Record, parent: int, path: str) -> None:
        exists = _check_replaceable(parent, record.name)
        with _temporary_name(parent) as temporary:
            fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent)
            with os.fdopen(fd, "wb") as out:
                if not self.write_content(out, path):
                    return
                os.fchmod(fd, record.mode & self._permissions)
                if exists:
                    # Sync before replacing a file, or a power loss could destroy both versions.
                    os.fsync(fd)
            self._placement.install(parent, temporary, Path(path))

    def _directory(self, record: Record, parent: int, path: str, depth: int) -> None:
        if depth > MAX_DEPTH:
            raise malformed(f"more than {MAX_DEPTH} levels")
        mode = _existing_mode(parent, record.name)
        if mode is None:
            os.mkdir(record.name, 0o700, dir_fd=parent)
        elif not stat.S_ISDIR(mode):
            raise OSError(errno.EEXIST, "a folder cannot replace a file or link")
        fd = os.open(record.name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        # If an earlier `cp` created this directory read-only, make it writable during the copy.
        wanted = record.mode & self._permissions
        unlock = mode == stat.S_IFDIR | wanted and not wanted & stat.S_IWUSR
        try:
            if unlock:
                os.fchmod(fd, wanted | stat.S_IWUSR)
            self._placement.enter(Path(path), is_new=mode is None)
            kinds = Kind.FILE, Kind.DIRECTORY, Kind.LINK, Kind.MISSING, Kind.END
            siblings: dict[str, list[bytes]] = {}
            while (child := self._next(*kinds)).kind is not Kind.END:
                name = os.fsdecode(child.name)
                if name in ("", ".", "..") or "/" in name or "\0" in name:
                    raise malformed(f"{shown(name)} is not a file name")
                # On macOS, X.npy and x.npy are one file, so the second would replace the first.
                similar = siblings.setdefault(unicodedata.normalize("NFD", name).casefold(), [])
                if any(_is_same_entry(fd, each, child.name) for each in similar):
                    self._warn(f"{path}/{name}", _NAME_CLASH)
                    self._skip(child)
                else:
                    similar.append(child.name)
                    self._entry(child, fd, f"{path}/{name}", depth + 1)
        finally:
            # Set the mode even after an interruption, because a repeated `cp` does not change the
            # mode of an existing directory.
            try:
                if mode is None or unlock:
                    os.fchmod(fd, wanted)
            finally:
                os.close(fd)

    def _skip(self, record: Record) -> None:
        """Discard the records of an entry's content."""
        containers = (Kind.FILE, Kind.DIRECTORY)
        unfinished = int(record.kind in containers)
        while unfinished:
            kind = self._next(*Kind).kind
            unfinished += (kind in containers) - (kind in (Kind.END, Kind.ABORT))


def _is_same_entry(parent: int, first: bytes, second: bytes) -> bool:
    """Return whether the file system takes two different names for the same file."""
    if first == second or any(_existing_mode(parent, name) is None for name in (first, second)):
        return False
    # Inode numbers cannot tell, because FUSE gives each spelling of a name its own.
    return not {os.fsdecode(first), os.fsdecode(second)} <= set(os.listdir(parent))


def _stays_inside(target: bytes, depth: int) -> bool:
    """Return whether a symlink at this depth stays inside the copy, even through other symlinks."""
    parts = [part for part in target.split(b"/") if part not in (b"", b".")]
    # Allow '..' only at the start. Any other component may be a symlink, after which '..' could
    # lead anywhere.
    names = list(dropwhile(lambda part: part == b"..", parts))
    is_relative = target[:1] not in (b"", b"/") and b"\0" not in target
    return is_relative and b".." not in names and len(parts) - len(names) < depth


def _existing_mode(parent: int, name: bytes) -> int | None:
    try:
        return os.stat(name, dir_fd=parent, follow_symlinks=False).st_mode
    except FileNotFoundError:
        return None


def _check_replaceable(parent: int, name: bytes) -> bool:
    """Return whether the name exists. Raises OSError unless it is a regular file or a link."""
    mode = _existing_mode(parent, name)
    if mode is not None and not (stat.S_ISREG(mode) or stat.S_ISLNK(mode)):
        raise OSError(errno.EEXIST, "a file cannot replace a folder or special file")
    return mode is not None


@contextlib.contextmanager
def _temporary_name(parent: int) -> Iterator[bytes]:
    name = f"{TEMPORARY_PREFIX}{os.urandom(8).hex()}".encode()
    try:
        yield name
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name, dir_fd=parent)
