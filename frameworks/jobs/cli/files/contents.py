"""Read and compare the file archives of two versions of a job."""

from __future__ import annotations

import contextlib
import hashlib
import stat
import tarfile
from pathlib import PurePosixPath
from typing import IO, Final, NamedTuple

from frameworks.jobs.cli.diffs import unified
from frameworks.jobs.core.spec.files import path_of
from frameworks.jobs.protocol import Json
from mesos_py.errors import Refused

MAX_TEXT_BYTES: Final = 64 << 10
# The most files in one comparison that get a line-by-line diff.
MAX_TEXTS: Final = 50


class Member(NamedTuple):
    """A file, link or folder in a tar archive, with the offset of its content."""

    kind: str
    digest: bytes
    archive: IO[bytes]
    offset: int
    size: int


type Contents = dict[str, Member]


def read(archive: IO[bytes]) -> Contents:
    """Return the members of an archive by name. Raises Refused."""
    archive.seek(0)
    try:
        with tarfile.open(fileobj=archive, mode="r:", encoding="utf-8") as tar:
            return {each.name: _member(archive, each) for each in tar.getmembers()}
    except (tarfile.TarError, ValueError) as error:
        raise Refused(f"the upload is not a valid archive: {error}") from None


def _member(archive: IO[bytes], info: tarfile.TarInfo) -> Member:
    if not info.isfile():
        return Member("folder" if info.isdir() else f"link to {info.linkname}", b"", archive, 0, 0)
    digest, left = hashlib.sha256(), info.size
    archive.seek(info.offset_data)
    while left > 0 and (data := archive.read(min(left, 1 << 20))):
        digest.update(data)
        left -= len(data)
    kind = "executable file" if info.mode & stat.S_IXUSR else "file"
    return Member(kind, digest.digest(), archive, info.offset_data, info.size)


def compare(old: Contents, new: Contents) -> list[Json]:
    """List the changed, removed and added files, in this order."""
    changed = {name for name in old.keys() & new.keys() if old[name][:2] != new[name][:2]}
    # List an added or removed folder only if it is empty. Otherwise its files are listed.
    removed = old.keys() - new.keys() - _parents(old)
    added = new.keys() - old.keys() - _parents(new)
    changes: list[Json] = []
    for change, names in (("changed", changed), ("removed", removed), ("added", added)):
        for name in sorted(names):
            before, after = old.get(name), new.get(name)
            row: Json = {"path": path_of(name), "change": change, "lines": None}
            row |= {"old": _describe(before), "new": _describe(after)}
            if before and after and len(changes) < MAX_TEXTS:
                first, second = _text(before), _text(after)
                if first is not None and second is not None:
                    row["lines"] = unified(first, second)
            changes.append(row)
    return changes


def _parents(contents: Contents) -> set[str]:
    return {str(PurePosixPath(name).parent) for name in contents}


def _describe(member: Member | None) -> Json | None:
    return None if member is None else {"kind": member.kind, "size": member.size}


def _text(member: Member) -> str | None:
    if member.digest and 0 <= member.size <= MAX_TEXT_BYTES:
        member.archive.seek(member.offset)
        if b"\0" not in (data := member.archive.read(member.size)):
            with contextlib.suppress(UnicodeDecodeError):
                return data.decode()
    return None
