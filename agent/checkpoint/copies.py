"""Atomic, durable copies of the agent's SQLite databases."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import stat
from collections.abc import Iterator
from pathlib import Path

from agent.os_level.sandbox import closing


def copy_database(db: sqlite3.Connection, target: Path, *, like: Path) -> None:
    """Replace `target` with a copy of the database, including the transactions in its WAL.

    The copy gets the owner and mode of `like`. Raises OSError or sqlite3.Error.
    """
    with replacing(target, like=like) as temporary, opened(temporary) as copy:
        # An unfinished copy is discarded, so it needs no journal.
        copy.execute("PRAGMA journal_mode = OFF")
        db.backup(copy)


@contextlib.contextmanager
def replacing(target: Path, *, like: Path) -> Iterator[Path]:
    """Yield an empty file to fill, and then fsync it and rename it to `target`. Raises OSError."""
    # The caller has locked the work directory. A fixed name therefore suffices, and lets the next
    # attempt remove what a killed one has left.
    temporary = target.with_name(f"{target.name}.new")
    original = like.stat()
    remove_database(temporary)
    try:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        with closing(os.open(temporary, flags, 0o600)) as fd:
            os.fchown(fd, original.st_uid, original.st_gid)
            yield temporary
            os.fchmod(fd, stat.S_IMODE(original.st_mode))
            os.fsync(fd)
        # SQLite would apply the WAL of the replaced file to the new one.
        remove_wal(target)
        temporary.replace(target)
        with closing(os.open(target.parent, os.O_RDONLY | os.O_CLOEXEC)) as directory:
            os.fsync(directory)
    finally:
        remove_database(temporary)


def opened(path: Path) -> contextlib.closing[sqlite3.Connection]:
    """Connect to an existing database, for a `with` block. Raises sqlite3.Error."""
    uri = f"{path.absolute().as_uri()}?mode=rw"
    return contextlib.closing(sqlite3.connect(uri, uri=True, isolation_level=None))


def remove_wal(path: Path) -> None:
    for suffix in ("-wal", "-shm"):
        Path(f"{path}{suffix}").unlink(missing_ok=True)


def remove_database(path: Path) -> None:
    path.unlink(missing_ok=True)
    remove_wal(path)
