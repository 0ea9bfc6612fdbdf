"""Write POSIX access control lists."""

from __future__ import annotations

import os
import struct
from collections.abc import Collection
from typing import Final

# The format of linux/posix_acl_xattr.h: a version, then (tag, permissions, ID) entries.
_ATTRIBUTE: Final = "system.posix_acl_access"
_VERSION: Final = 2
_OWNER, _USER, _OWNING_GROUP, _GROUP, _MASK, _OTHER = 0x01, 0x02, 0x04, 0x08, 0x10, 0x20
_NO_ID: Final = 0xFFFFFFFF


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
    acl = struct.pack("<I", _VERSION) + b"".join(struct.pack("<HHI", *each) for each in entries)
    os.setxattr(file, _ATTRIBUTE, acl)
