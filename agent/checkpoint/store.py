"""The agent checkpoint: core records in a SQLite file in the work directory.

Each core step is one transaction. It is normally not fsynced: the page cache survives an agent
crash, and a host crash kills the tasks anyway. Reservations and volumes must survive a reboot, so
they are fsynced. A checksum per record confines corruption to that record. See
docs/internals/decisions/0003-checkpoint.md.
"""

from __future__ import annotations

import contextlib
import sqlite3
import threading
import zlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from agent.checkpoint.copies import remove_database
from agent.core.recovery import Record, agent_record
from agent.core.state.journal import DURABLE_KINDS, Change, Kind
from mesos_py.base.full_disk import is_disk_full
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.checkpoint")

NAME: Final = "checkpoint.sqlite"
# The format also covers the sandbox and volume directory layouts and the Docker labels. A change
# needs a step in migrate.py, unless it adds a field whose default suits the existing records.
FORMAT: Final = 4
# ASCII "mpca". Distinguishes the file from other SQLite databases.
_APPLICATION_ID: Final = 0x6D706361
# Number of transactions between background WAL checkpoints.
_WAL_CHECKPOINT_EVERY: Final = 2_000
# A large transaction counts once more for this many records, which bounds the size of the WAL.
_RECORDS_PER_TRANSACTION: Final = 16

_SCHEMA: Final = """
CREATE TABLE IF NOT EXISTS records (
    kind TEXT NOT NULL, key TEXT NOT NULL, crc INTEGER NOT NULL, data BLOB NOT NULL,
    PRIMARY KEY (kind, key)
) WITHOUT ROWID
"""
_PUT: Final = "INSERT OR REPLACE INTO records (kind, key, crc, data) VALUES (?, ?, ?, ?)"
_COUNT_RESERVED: Final = "SELECT count(*) FROM records WHERE kind = 'reserved' AND length(data) > 0"
_REMOVE: Final = "DELETE FROM records WHERE kind = ? AND key = ?"


class CheckpointUnwritable(Exception):
    """A checkpoint transaction failed and was rolled back, for example on a full disk."""


class DiskFull(InvalidValue):
    """The checkpoint cannot be opened until its disk has free space."""


class Checkpoint:
    """The checkpoint database. Single-threaded; WAL checkpoints use a separate connection."""

    def __init__(self, work_dir: Path) -> None:
        """Open or create the database.

        Raises InvalidValue if the file is corrupt, has another format or is not an agent
        checkpoint, and its subclass DiskFull if there is no space.
        """
        self.path = work_dir / NAME
        self._wal_transactions = 0
        self._wal_thread: threading.Thread | None = None
        with explaining_errors(self.path):
            self._db = self._open()

    def _open(self) -> sqlite3.Connection:
        self.path.touch(mode=0o600)
        db = sqlite3.connect(self.path, isolation_level=None)
        try:
            self._prepare(db)
        except BaseException:
            db.close()
            raise
        return db

    def _prepare(self, db: sqlite3.Connection) -> None:
        """Check the file's format, and create the schema if the file is new."""
        version = format_of(db, self.path)
        if version not in (None, FORMAT):
            text = f"has format {version}; start the agent to migrate it to format {FORMAT}"
            raise InvalidValue("checkpoint", str(self.path), text)
        db.execute("PRAGMA journal_mode = WAL")
        db.execute("PRAGMA synchronous = NORMAL")
        db.execute("PRAGMA wal_autocheckpoint = 0")
        if version is None:
            db.execute("BEGIN")
            db.execute(_SCHEMA)
            db.execute(f"PRAGMA application_id = {_APPLICATION_ID}")
            db.execute(f"PRAGMA user_version = {FORMAT}")
            db.execute("COMMIT")

    def read(self) -> list[Record]:
        """Return all records, sorted by kind and key. Raise InvalidValue if the file is corrupt."""
        try:
            return read_records(self._db)
        except sqlite3.Error as error:
            raise InvalidValue(
                "checkpoint", str(self.path), f"cannot be read: {error}; see --recover"
            ) from None

    def write(self, changes: Sequence[Change]) -> None:
        """Write the changes atomically. Raises CheckpointUnwritable."""
        db = self._db
        # Deletions need no fsync: a record that reappears is just reported again.
        durable = any(data is not None and kind in DURABLE_KINDS for kind, _, data in changes)
        try:
            if self._wal_thread is not None and not self._wal_thread.is_alive():
                # Copy the few frames written since the background run. SQLite only resets the WAL
                # once it is fully checkpointed.
                self._wal_thread = None
                db.execute("PRAGMA wal_checkpoint(PASSIVE)")
            if durable:
                db.execute("PRAGMA synchronous = FULL")
            db.execute("BEGIN")
            apply(db, changes)
            db.execute("COMMIT")
        except sqlite3.Error as error:
            if db.in_transaction:
                db.execute("ROLLBACK")
            # If the disk is full, a WAL checkpoint lets the next write reuse the WAL file's
            # existing space.
            with contextlib.suppress(sqlite3.Error):
                db.execute("PRAGMA wal_checkpoint(PASSIVE)")
            raise CheckpointUnwritable(str(error)) from error
        finally:
            if durable:
                db.execute("PRAGMA synchronous = NORMAL")
        self._wal_transactions += 1 + len(changes) // _RECORDS_PER_TRANSACTION
        if self._wal_transactions >= _WAL_CHECKPOINT_EVERY and self._wal_thread is None:
            self._wal_transactions = 0
            self._wal_thread = threading.Thread(
                target=self._checkpoint_wal, name="checkpoint", daemon=True
            )
            self._wal_thread.start()

    def close(self) -> None:
        if self._wal_thread is not None:
            self._wal_thread.join()
        self._db.close()

    def end(self) -> None:
        """Discard all state except reservations and volumes, and close the database.

        The next start gets a new agent id. Raises OSError or CheckpointUnwritable.
        """
        try:
            (reservations,) = self._db.execute(_COUNT_RESERVED).fetchone()
            if reservations:
                self._db.execute("PRAGMA synchronous = FULL")
                self._db.execute("DELETE FROM records WHERE kind NOT IN ('reserved', 'volumes')")
        except sqlite3.Error as error:
            raise CheckpointUnwritable(str(error)) from error
        finally:
            self.close()
        if not reservations:
            delete_checkpoint(self.path.parent)

    def _checkpoint_wal(self) -> None:
        """Checkpoint the WAL. Runs in a thread so that writers do not wait for fsync."""
        try:
            db = sqlite3.connect(self.path)
            try:
                db.execute("PRAGMA wal_checkpoint(PASSIVE)")
            finally:
                db.close()
        except sqlite3.Error as error:
            log.warning("wal checkpoint failed", error=error)


_KINDS: Final = {kind.value for kind in Kind}


@contextlib.contextmanager
def explaining_errors(path: Path) -> Iterator[None]:
    """Turn the errors of SQLite and the file system into DiskFull or InvalidValue."""
    try:
        yield
    except (sqlite3.Error, OSError) as error:
        if is_disk_full(error, path.parent):
            raise DiskFull("checkpoint", str(path), "the disk is full") from None
        text = f"cannot be used: {error}; see --recover"
        raise InvalidValue("checkpoint", str(path), text) from None


def format_of(db: sqlite3.Connection, path: Path) -> int | None:
    """Return a checkpoint's format, or None if the file is new.

    Raises InvalidValue if the format is too new, or if the file is not an agent checkpoint.
    """
    (application,) = db.execute("PRAGMA application_id").fetchone()
    (version,) = db.execute("PRAGMA user_version").fetchone()
    (tables,) = db.execute("SELECT count(*) FROM sqlite_master").fetchone()
    if tables and application != _APPLICATION_ID:
        raise InvalidValue("checkpoint", str(path), "is not a checkpoint of an agent")
    if version > FORMAT:
        text = f"has format {version}, but this release supports up to {FORMAT}"
        raise InvalidValue("checkpoint", str(path), text)
    return int(version) if tables else None


def read_records(db: sqlite3.Connection) -> list[Record]:
    rows = db.execute("SELECT kind, key, crc, data FROM records ORDER BY kind, key")
    return [
        Record(Kind(kind), tuple(str(key).split("/")), _checked(crc, data))
        for kind, key, crc, data in rows
        if kind in _KINDS
    ]


def peek_agent(work_dir: Path) -> pb.AgentInfo | None:
    """Return the agent that registered from a work directory, or None if that cannot be read.

    The directory may be in use by another agent, or on a full disk.
    """
    path = work_dir / NAME
    try:
        # Even a read-only connection creates the WAL files if they are missing.
        mode = "mode=ro" if Path(f"{path}-wal").exists() else "immutable=1"
        uri = f"{path.absolute().as_uri()}?{mode}"
        with contextlib.closing(sqlite3.connect(uri, uri=True)) as db:
            rows = db.execute("SELECT crc, data FROM records WHERE kind = ?", (str(Kind.AGENT),))
            saved = agent_record([Record(Kind.AGENT, (), _checked(*row)) for row in rows])
    except sqlite3.Error, OSError, InvalidValue:
        return None
    return None if saved is None else saved.info


def apply(db: sqlite3.Connection, changes: Iterable[Change]) -> None:
    """Write the changes within the caller's transaction."""
    for kind, key, data in changes:
        text = "/".join(key)
        if data is None:
            db.execute(_REMOVE, (str(kind), text))
        else:
            db.execute(_PUT, (str(kind), text, zlib.crc32(data), data))


def _checked(crc: object, data: object) -> bytes | None:
    return data if isinstance(data, bytes) and zlib.crc32(data) == crc else None


def delete_checkpoint(work_dir: Path) -> None:
    """Delete the checkpoint files. Raises OSError."""
    remove_database(work_dir / NAME)


def boot_id() -> str:
    """Return the kernel's boot id, which changes on every reboot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
