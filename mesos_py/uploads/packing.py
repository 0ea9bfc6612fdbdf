"""Packing of local files into the tar archive of an upload."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import stat
import tarfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import dropwhile, pairwise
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
_REMEDY: Final = (
    "Leave data out with --upload-exclude, `exclude` or a project's .gitignore, "
    "and let tasks fetch it with --uri or `uris`"
)


class Source(NamedTuple):
    """A local path, its destination in the sandbox, and a test for the paths to leave out of it."""

    path: str
    name: PurePosixPath
    skip: Callable[[Path], bool] | None = None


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
    warn: Callable[[str], None] = lambda _: None,
) -> tuple[list[Entry], int]:
    """Return the entries and size of the archive without reading any file. Raises InvalidValue.

    `skip` selects further local paths to leave out of directories. If the files cannot be sent
    with the virtual environments among them, each environment is left out and reported to `warn`.
    """
    sources, environments = list(sources), []

    def skip_more(path: Path) -> bool:
        if not (is_skipped := skip(path)) and is_environment(path):
            environments.append(str(path))
            return True
        return is_skipped

    found = _scan(sources, exclude, max_bytes, skip_more)
    if environments:
        with contextlib.suppress(InvalidValue):
            return _scan(sources, exclude, max_bytes, skip)
    for path in environments:
        warn(f"left out the virtual environment {path!r}, which works only on this machine")
    return found


def is_environment(path: Path) -> bool:
    """Return whether a path is a virtual environment or a conda environment."""
    return any(os.path.lexists(f"{path}/{name}") for name in ("pyvenv.cfg", "conda-meta"))


def _scan(
    sources: list[Source], exclude: Sequence[str], max_bytes: int, skip: Callable[[Path], bool]
) -> tuple[list[Entry], int]:
    entries: dict[str, Entry] = {}
    size = len(_END)
    for source in sources:
        for entry in _walk(source.path, source.name, exclude, source.skip or skip, follow=True):
            other = entries.setdefault(entry.info.name, entry)
            if other is not entry:
                require_mergeable(entry, other)
                continue
            size += _packed_size(entry)
            if len(entries) > MAX_ENTRIES:
                names = ", ".join(repr(name) for name, _ in _largest(entries.values(), lambda _: 1))
                reason = f"exceeds the limit of {MAX_ENTRIES:,} files in one upload"
                raise InvalidValue(FIELD, source.path, f"{reason}. Most are in {names}. {_REMEDY}")
        if size > max_bytes:
            limit = f"{format_size(max_bytes)}, the master's --upload-max-size"
            reason = f"makes the upload larger than {limit}. {size_advice(entries.values())}"
            raise InvalidValue(FIELD, source.path, reason)
    return list(entries.values()), size


def size_advice(entries: Iterable[Entry]) -> str:
    """Name the largest parts of an upload, and say how to do without them."""
    parts = (f"{name!r} ({format_size(size)})" for name, size in _largest(entries, _packed_size))
    return f"Largest: {', '.join(parts)}. {_REMEDY}"


def _largest(entries: Iterable[Entry], weight: Callable[[Entry], int]) -> list[tuple[str, int]]:
    """Return the heaviest top-level names, or in place of one, the part that dominates it."""
    children: dict[PurePosixPath, Counter[PurePosixPath]] = defaultdict(Counter)
    for entry in entries:
        path, amount = PurePosixPath(entry.info.name), weight(entry)
        for child, parent in pairwise((path, *path.parents)):
            children[parent][child] += amount
    top = children[PurePosixPath()]
    while len(top) == 1 and (only := next(iter(top))) in children:
        top = children[only]
    found: list[tuple[str, int]] = []
    for each in top.most_common(3):
        part = each
        while (inner := children[part[0]].most_common(1)) and inner[0][1] > 0.9 * each[1]:
            part = inner[0]
        if each[1] > 0.01 * top.total() or not found:
            found.append((str(part[0]), part[1]))
    return found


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
        children = sorted(Path(path).iterdir(), key=str) if info.isdir() else []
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
        if child.as_posix() in exclude:
            continue
        texts = child.name, str(below)
        if not (any(fnmatchcase(text, each) for each in exclude for text in texts) or skip(child)):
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
            reason = (
                f"links to {info.linkname!r}, outside the sandbox; replace it, exclude it with "
                f"--upload-exclude or, in a project, link the agent's copy: --volume PATH:{name}"
            )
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
    # Building a header is slow, and only a long name makes it longer than one block.
    names = entry.info.name + entry.info.linkname
    is_short = names.isascii() and len(names) < tarfile.LENGTH_NAME
    header = tarfile.BLOCKSIZE if is_short else len(entry.header())
    return header + entry.info.size + _padding(entry)


def _padding(entry: Entry) -> int:
    return -entry.info.size % tarfile.BLOCKSIZE


def _unreadable(path: str, error: OSError) -> InvalidValue:
    return InvalidValue(FIELD, path, f"cannot be read: {error.strerror}")
