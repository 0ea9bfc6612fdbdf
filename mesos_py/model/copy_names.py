"""The names of the files that a copy from a sandbox adds to a local folder."""

from __future__ import annotations

import re
from typing import Final

# Records which run's results a folder holds.
MARKER: Final = ".mesos-py-results"
RECORD: Final = "mesos-py-record.json"
TEMPORARY_PREFIX: Final = ".mesos-py-cp-"
_BACKUP: Final = re.compile(r".+\.~[0-9]+~", re.DOTALL)
_MAX_NAME_BYTES: Final = 255


def backup_name(name: bytes, number: int) -> bytes:
    """Return the name of a numbered backup, in the style of GNU `cp --backup=numbered`."""
    suffix = b".~%d~" % number
    return name[: _MAX_NAME_BYTES - len(suffix)] + suffix


def is_added_by_copy(name: str) -> bool:
    """Return whether a file name is that of a backup, a marker, a record or a partial copy."""
    return (
        name in (MARKER, RECORD)
        or name.startswith(TEMPORARY_PREFIX)
        or bool(_BACKUP.fullmatch(name))
    )
