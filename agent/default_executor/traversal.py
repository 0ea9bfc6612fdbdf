"""Let the users of a group's tasks reach their directories in the executor's sandbox."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Collection
from pathlib import Path

from mesos_py.host import acls


def allow_traversal(directory: str, uids: Collection[int]) -> None:
    """Give `uids` search permission on a directory. Raises OSError.

    On a file system without ACLs, all users get it.
    """
    mode = stat.S_IMODE(Path(directory).stat().st_mode)
    try:
        acls.grant(directory, os.X_OK, uids=uids)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        Path(directory).chmod(mode | stat.S_IXGRP | stat.S_IXOTH)
