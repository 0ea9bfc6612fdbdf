"""Detect a SQLite write-ahead log (WAL) that belongs to a different database file.

SQLite replays any WAL that it finds, even over a file that an operator has copied back from a
backup. To detect this case, the database stores a random value, the stamp. The first transaction of
each WAL writes a new stamp next to the previous stamp. If a database file has neither stamp, the
WAL was written for another file.

This module searches the raw files for stamps, because opening the database would replay the WAL.
A WAL without stamps is trusted.
"""

from __future__ import annotations

import os
import re
import sqlite3
from pathlib import Path
from typing import Final

import psutil

from mesos_py.telemetry import logs

log = logs.get("master.registry")

# About the size at which SQLite would checkpoint by itself.
MAX_BYTES: Final = 4 * 1024 * 1024
# The size of the file, which leaves room for the transaction that makes a checkpoint due.
ALLOCATED_BYTES: Final = 6 * 1024 * 1024
_STAMPS: Final = re.compile(rb"wal-stamps:([0-9a-f]{32}):([0-9a-f]{32})")
_HEADER_BYTES: Final = 32
# A frame header and one page.
_FRAME_BYTES: Final = 24 + 4096
_NETWORK_TYPES: Final = frozenset(
    {"nfs", "nfs4", "cifs", "smb3", "ceph", "lustre", "gpfs", "beegfs", "fuse.glusterfs"}
)


def path_of(database: Path) -> Path:
    return Path(f"{database.resolve()}-wal")


def is_foreign(database: Path) -> bool:
    """Return whether the WAL was written for another database file. Raises OSError."""
    try:
        with path_of(database).open("rb") as file:
            stamps = _STAMPS.search(file.read(_HEADER_BYTES + _FRAME_BYTES))
    except FileNotFoundError:
        return False
    if stamps is None:
        return False
    content = database.read_bytes()
    return not any(stamp in content for stamp in stamps.groups())


def set_aside_if_foreign(database: Path) -> None:
    """Rename the WAL if it was written for another database file.

    Call this before opening the database. Raises OSError.
    """
    if is_foreign(database):
        moved = path_of(database).replace(f"{path_of(database)}.foreign")
        log.warning(
            "the registry file was replaced; ignoring the old file's WAL", moved_to=str(moved)
        )


def enable(db: sqlite3.Connection) -> None:
    """Enable WAL mode without automatic checkpoints, so that only `restart` checkpoints."""
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA wal_autocheckpoint = 0")
    db.execute(f"PRAGMA journal_size_limit = {ALLOCATED_BYTES}")


def is_due(database: Path) -> bool:
    """Return whether the WAL holds more than MAX_BYTES of current frames. Raises OSError.

    The file's size does not tell, because the file is allocated in advance. A frame is current if
    it has the same salt as the WAL's header. SQLite changes the salt at each restart.
    """
    frame = _HEADER_BYTES + MAX_BYTES // _FRAME_BYTES * _FRAME_BYTES
    with path_of(database).open("rb", buffering=0) as file:
        return os.pread(file.fileno(), 8, frame + 8) == os.pread(file.fileno(), 8, 16)


def restart(db: sqlite3.Connection) -> None:
    """Checkpoint the WAL, and start the next WAL with a new random stamp.

    The WAL is not restarted while a reader is active. Raises sqlite3.Error.
    """
    db.execute("CREATE TABLE IF NOT EXISTS wal_stamps (one INTEGER PRIMARY KEY, stamps TEXT)")
    (timeout_ms,) = db.execute("PRAGMA busy_timeout").fetchone()
    db.execute("PRAGMA busy_timeout = 0")
    try:
        busy, _, _ = db.execute("PRAGMA wal_checkpoint(RESTART)").fetchone()
    finally:
        db.execute(f"PRAGMA busy_timeout = {timeout_ms}")
    if not busy:
        row = db.execute("SELECT stamps FROM wal_stamps").fetchone()
        # The first time, there is no previous stamp to compare with the database file. Write
        # "none", which `_STAMPS` does not match, so that `is_foreign` accepts this WAL.
        previous = row[0].rpartition(":")[2] if row else "none"
        stamps = f"wal-stamps:{previous}:{os.urandom(16).hex()}"
        db.execute("INSERT OR REPLACE INTO wal_stamps VALUES (1, ?)", (stamps,))


def network_file_system(path: Path) -> str | None:
    """Return the type of the file system that holds `path`, if other hosts can mount it."""
    mounts = {Path(each.mountpoint): each.fstype for each in psutil.disk_partitions(all=True)}
    kind = next((mounts[each] for each in path.resolve().parents if each in mounts), None)
    return kind if kind in _NETWORK_TYPES else None
