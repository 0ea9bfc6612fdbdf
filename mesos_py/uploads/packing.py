"""Packing of local files into the tar archive of an upload."""

from __future__ import annotations

import hashlib
import os
import re
import stat
import tarfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import dropwhile
from pathlib import Path, PurePosixPath
from typing import IO, Final, NamedTuple

from mesos_py.base.human_units import format_size
from mesos_py.errors import InvalidValue
from mesos_py.model.task_input import MAX_CHUNK_BYTES

FIELD: Final = "upload"
MAX_ENTRIES: Final = 100_000
# The maximum directory depth that the agent accepts when it unpacks an archive.
MAX_DEPTH: Final = 64
_LOG: Final = re.compile(r"std(out|err)(\.\d+)?")
_END: Final = bytes(2 * tarfile.BLOCKSIZE)


class Source(NamedTuple):
    """A local path and its destination in the sandbox."""

    path: str
    name: PurePosixPath


class Entry(NamedTuple):
    """A member of the archive and the local path of its content."""

    path: str
    info: tarfile.TarInfo

    def header(self) -> bytes:
        return self.info.tobuf(tarfile.GNU_FORMAT, "utf-8", "surrogateescape")


def source_of(given: str | os.PathLike[str]) -> Source:
    """Map a local path to its name in the sandbox.

    The name is the path's base name. As in rsync, a path such as `a/./b/c` keeps the part after
    `/./` instead.
    """
    try:
        path = os.fsdecode(given)
    except TypeError:
        raise InvalidValue(FIELD, repr(given), "must be the path of a file or directory") from None
    if not path or "\0" in path:
        raise InvalidValue(FIELD, path, "is not a path")
    _, marker, rest = f"{path}/".partition("/./")
    name = PurePosixPath(rest.lstrip("/") if marker else Path(path).name)
    if ".." in name.parts:
        if marker:
            raise InvalidValue(FIELD, path, "must not have '..' after '/./'")
        name = PurePosixPath(Path(path).resolve().name)
    return Source(path, name)


def pattern_of(text: str) -> str:
    """Normalize an exclude pattern. Raises InvalidValue if it could never match."""
    try:
        pattern = PurePosixPath(text)
    except TypeError:
        raise InvalidValue(f"{FIELD}_exclude", repr(text), "must be a string") from None
    if pattern.is_absolute() or ".." in pattern.parts or not pattern.parts:
        reason = "must be a name, or a relative path without '..'"
        raise InvalidValue(f"{FIELD}_exclude", text, reason)
    return str(pattern)


def scan(
    sources: Iterable[Source],
    exclude: Sequence[str],
    max_bytes: int,
    skip: Callable[[Path], bool] = lambda _: False,
) -> tuple[list[Entry], int]:
    """Return the entries and size of the archive without reading any file. Raises InvalidValue.

    `skip` selects further local paths to leave out of directories.
    """
    entries: dict[str, Entry] = {}
    size = len(_END)
    for source in sources:
        for entry in _walk(source.path, source.name, exclude, skip, follow=True):
            other = entries.setdefault(entry.info.name, entry)
            if other is not entry:
                require_mergeable(entry, other)
                continue
            size += _packed_size(entry)
            if size > max_bytes:
                limit = f"{format_size(max_bytes)}, the master's --upload-max-size"
                raise InvalidValue(FIELD, source.path, f"makes the upload larger than {limit}")
            if len(entries) > MAX_ENTRIES:
                reason = f"exceeds the limit of {MAX_ENTRIES:,} files in one upload"
                raise InvalidValue(FIELD, source.path, reason)
    return list(entries.values()), size


def size_of(entries: Iterable[Entry]) -> int:
    """Return the size of the archive."""
    return sum(map(_packed_size, entries)) + len(_END)


def pack(entries: Iterable[Entry], target: IO[bytes], progress: Callable[[int], None]) -> str:
    """Write a tar archive of `entries` to `target`, and return its SHA-256.

    Raises InvalidValue if a local file cannot be packed, and OSError if writing fails.
    """
    digest, written = hashlib.sha256(), 0
    for block in _blocks(entries):
        digest.update(block)
        written += target.write(block)
        progress(written)
    target.flush()
    return digest.hexdigest()


def _walk(
    path: str,
    name: PurePosixPath,
    exclude: Sequence[str],
    skip: Callable[[Path], bool],
    *,
    follow: bool = False,
) -> Iterator[Entry]:
    try:
        info = _describe(path, name, Path(path).stat(follow_symlinks=follow))
        children = sorted(Path(path).iterdir()) if info.isdir() else []
    except OSError as error:
        raise _unreadable(path, error) from None
    if name.parts:
        yield Entry(path, info)
    elif not info.isdir():
        raise InvalidValue(FIELD, path, "is not a directory")
    for child in children:
        below = name / child.name
        # Do not apply wildcards to the local path. They could match a parent of the uploaded
        # directory, and exclude every file.
        if child.as_posix() in exclude or skip(child):
            continue
        texts = child.name, str(below)
        if not any(fnmatchcase(text, each) for each in exclude for text in texts):
            yield from _walk(str(child), below, exclude, skip)


def _describe(path: str, name: PurePosixPath, found: os.stat_result) -> tarfile.TarInfo:
    if len(name.parts) > MAX_DEPTH:
        raise InvalidValue(FIELD, path, f"is more than {MAX_DEPTH} directories deep")
    if name.parts and _LOG.fullmatch(name.parts[0]):
        raise InvalidValue(FIELD, path, "would replace the task's log; rename or exclude it")
    info = tarfile.TarInfo(str(name))
    info.mode = found.st_mode & 0o777
    if stat.S_ISREG(found.st_mode):
        info.size, info.mtime = found.st_size, int(found.st_mtime)
    elif stat.S_ISDIR(found.st_mode):
        info.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(found.st_mode):
        info.type, info.linkname = tarfile.SYMTYPE, Path(path).readlink().as_posix()
        if _may_escape(name, PurePosixPath(info.linkname)):
            reason = f"links to {info.linkname!r}, outside the sandbox; exclude or replace it"
            raise InvalidValue(FIELD, path, reason)
    else:
        raise InvalidValue(FIELD, path, "is a socket, pipe or device; exclude it")
    return info


def _may_escape(link: PurePosixPath, target: PurePosixPath) -> bool:
    """Return whether a symlink could point outside the sandbox, which the agent would refuse."""
    down = list(dropwhile("..".__eq__, target.parts))
    return target.is_absolute() or ".." in down or len(target.parts) - len(down) >= len(link.parts)


def require_mergeable(entry: Entry, other: Entry) -> None:
    """Raise InvalidValue unless two entries with one name are both directories or the same file."""
    if entry is other:
        return
    directories = entry.info.isdir() and other.info.isdir()
    if not directories and os.path.realpath(entry.path) != os.path.realpath(other.path):
        reason = f"has the same name in the sandbox as {other.path!r}"
        raise InvalidValue(FIELD, entry.path, reason)


def _blocks(entries: Iterable[Entry]) -> Iterator[bytes]:
    for entry in entries:
        yield entry.header()
        if entry.info.isfile():
            yield from _content(entry)
            yield bytes(_padding(entry))
    yield _END


def _content(entry: Entry) -> Iterator[bytes]:
    left = entry.info.size
    try:
        with Path(entry.path).open("rb") as file:
            while data := file.read(min(left, MAX_CHUNK_BYTES)):
                left -= len(data)
                yield data
            if left or file.read(1):
                raise InvalidValue(FIELD, entry.path, "changed its size while it was read")
    except OSError as error:
        raise _unreadable(entry.path, error) from None


def _packed_size(entry: Entry) -> int:
    return len(entry.header()) + entry.info.size + _padding(entry)


def _padding(entry: Entry) -> int:
    return -entry.info.size % tarfile.BLOCKSIZE


def _unreadable(path: str, error: OSError) -> InvalidValue:
    return InvalidValue(FIELD, path, f"cannot be read: {error.strerror}")
