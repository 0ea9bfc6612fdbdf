"""State and log files that other users must not read."""

from __future__ import annotations

import os
from pathlib import Path
from typing import BinaryIO

from mesos_py.base.atomic_files import write_atomically


def write_with_master(path: Path, text: str, master: str) -> None:
    """Replace a file that names `master`. Only its owner may read it if that has a password."""
    if "@" in master:
        write_private(path, text)
    else:
        write_atomically(path, text)


def write_private(path: Path, text: str) -> None:
    """Atomically replace a file with one that only its owner may read."""
    write_atomically(path, text, mode=0o600)


def create_log(path: Path) -> BinaryIO:
    """Replace a log with an empty one that only its owner may read, and open it for writing."""
    path.unlink(missing_ok=True)
    return open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))
