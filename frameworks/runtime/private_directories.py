"""Directories that only their writers and a few named users can read."""

from __future__ import annotations

import errno
import os
import stat
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Final

READ: Final = os.R_OK | os.X_OK
WRITE: Final = READ | os.W_OK

# The kernel's encoding of a POSIX ACL; see acl(5). Entries are sorted by tag and ID.
_ATTRIBUTE: Final = "system.posix_acl_access"
_VERSION: Final = struct.pack("<I", 2)
_ENTRY: Final = struct.Struct("<HHI")
_NO_ID: Final = 2**32 - 1
_NAMED_USER: Final = 0x02
_OWNER, _GROUP, _MASK, _OTHER = ((tag, _NO_ID) for tag in (0x01, 0x04, 0x10, 0x20))

_Acl = dict[tuple[int, int], int]


def restrict(directory: Path, grants: Mapping[int, int]) -> None:
    """Remove the group's and others' access to `directory`, unless they have write access.

    Write access shows that the directory is shared on purpose. `grants` maps additional user IDs to
    READ or WRITE, and needs a file system with POSIX ACLs. On failure, raises OSError and leaves
    the permissions unchanged.
    """
    # Use O_NOFOLLOW, because another user could have put a symlink here to redirect the change.
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        found = os.fstat(fd)
        before = _read_acl(fd, found.st_mode)
        acl = _restricted(
            before, {uid: how for uid, how in grants.items() if uid not in (0, found.st_uid)}
        )
        if acl == before:
            return
        if _MASK in acl:
            entries = (_ENTRY.pack(tag, how, uid) for (tag, uid), how in sorted(acl.items()))
            os.setxattr(fd, _ATTRIBUTE, _VERSION + b"".join(entries))
        else:
            os.fchmod(fd, stat.S_IMODE(found.st_mode) & ~0o077 | acl[_GROUP] << 3 | acl[_OTHER])
    finally:
        os.close(fd)


def _restricted(before: _Acl, grants: Mapping[int, int]) -> _Acl:
    mask = before.get(_MASK, WRITE)
    # Apply the ACL mask, which limits all entries except "owner" and "other". A new mask is
    # computed below.
    acl = {key: how if key in (_OWNER, _OTHER) else how & mask for key, how in before.items()}
    acl.pop(_MASK, None)
    for key in (_GROUP, _OTHER):
        if not acl[key] & os.W_OK:
            acl[key] = 0
    if not acl[_OTHER]:
        for uid, how in grants.items():
            acl[_NAMED_USER, uid] = acl.get((_NAMED_USER, uid), 0) | how
    if _MASK in before or acl.keys() != {_OWNER, _GROUP, _OTHER}:
        mask = 0
        for key in acl.keys() - {_OWNER, _OTHER}:
            mask |= acl[key]
        acl[_MASK] = mask
    return acl


def _read_acl(fd: int, mode: int) -> _Acl:
    try:
        entries = os.getxattr(fd, _ATTRIBUTE)[len(_VERSION) :]
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.EOPNOTSUPP):
            raise
        return {_OWNER: mode >> 6 & 7, _GROUP: mode >> 3 & 7, _OTHER: mode & 7}
    return {(tag, uid): how for tag, how, uid in _ENTRY.iter_unpack(entries)}
