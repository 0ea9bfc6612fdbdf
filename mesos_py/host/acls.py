"""Read and write POSIX access control lists."""

from __future__ import annotations

import errno
import os
import struct
from collections.abc import Collection, Mapping
from typing import Final

# The format of linux/posix_acl_xattr.h: a version, then (tag, permissions, ID) entries.
_ATTRIBUTE: Final = "system.posix_acl_access"
_VERSION: Final = 2
_OWNER, _USER, _OWNING_GROUP, _GROUP, _MASK, _OTHER = 0x01, 0x02, 0x04, 0x08, 0x10, 0x20
_NO_ID: Final = 0xFFFFFFFF
_HEADER, _ENTRY = struct.Struct("<I"), struct.Struct("<HHI")
_TAGS: Final = {"user": _USER, "group": _GROUP}


def grant(
    file: str | int, access: int, *, uids: Collection[int] = (), gids: Collection[int] = ()
) -> None:
    """Replace a file's ACL, keeping its mode and granting `access` to `uids` and `gids`.

    Raises OSError.
    """
    mode = os.stat(file).st_mode  # noqa: PTH116
    group = mode >> 3 & 0o7
    entries = [
        (_OWNER, mode >> 6 & 0o7, _NO_ID),
        *((_USER, access, uid) for uid in sorted(uids)),
        (_OWNING_GROUP, group, _NO_ID),
        *((_GROUP, access, gid) for gid in sorted(gids)),
        (_MASK, group | access, _NO_ID),
        (_OTHER, mode & 0o7, _NO_ID),
    ]
    _write(file, entries)


def named_entries(path: str) -> dict[str, int]:
    """Return the permissions of a file's entries such as "group:100". Raises OSError."""
    kinds = {tag: kind for kind, tag in _TAGS.items()}
    return {f"{kinds[t]}:{n}": access for (t, n), access in _read(path).items() if t in kinds}


def edit(path: str, changes: Mapping[str, int | None]) -> None:
    """Set named entries, or remove those that map to None. Raises OSError.

    The other entries and the file's mode stay as they are.
    """
    before = _read(path)
    entries = dict(before)
    for name, access in changes.items():
        kind, _, number = name.partition(":")
        if access is None:
            entries.pop((_TAGS[kind], int(number)), None)
        else:
            entries[_TAGS[kind], int(number)] = access
    if entries == before:
        return
    if any(tag in (_USER, _GROUP) for tag, _ in entries):
        # The mode shows the mask in place of the owning group's permissions.
        entries.setdefault((_MASK, _NO_ID), entries[_OWNING_GROUP, _NO_ID])
    elif entries.get((_MASK, _NO_ID)) == entries[_OWNING_GROUP, _NO_ID]:
        del entries[_MASK, _NO_ID]  # The kernel then drops the ACL.
    _write(path, [(tag, access, number) for (tag, number), access in sorted(entries.items())])


def _read(path: str) -> dict[tuple[int, int], int]:
    """Return the permissions by tag and ID. A file without an ACL has the entries of its mode."""
    try:
        data = os.getxattr(path, _ATTRIBUTE)[_HEADER.size :]
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.EOPNOTSUPP):
            raise
        mode = os.stat(path).st_mode  # noqa: PTH116
        shifts = {_OWNER: 6, _OWNING_GROUP: 3, _OTHER: 0}
        return {(tag, _NO_ID): mode >> shift & 0o7 for tag, shift in shifts.items()}
    return {(tag, number): access for tag, access, number in _ENTRY.iter_unpack(data)}


def _write(file: str | int, entries: Collection[tuple[int, int, int]]) -> None:
    acl = _HEADER.pack(_VERSION) + b"".join(_ENTRY.pack(*each) for each in entries)
    os.setxattr(file, _ATTRIBUTE, acl)
