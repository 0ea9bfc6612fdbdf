"""The registry as a SQLite file in the master's work directory.

Every transaction is fsynced before `write` returns. Peers act on these changes, so they must
survive a machine crash.
"""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
import zlib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from master.registry import wal
from master.registry.base import (
    FORMAT,
    Claimed,
    Operation,
    Storage,
    check,
    coalesce,
    next_epoch,
)
from master.registry.reserve import Reserve
from mesos_py.base.full_disk import is_disk_full
from mesos_py.errors import InternalError, InvalidValue, Superseded, Unavailable, shown
from mesos_py.telemetry import logs

log = logs.get("master.registry")

NAME: Final = "registry.sqlite"
# "mprg"; distinguishes a registry from other SQLite files.
_APPLICATION_ID: Final = 0x6D707267
# Busy timeout. Normally only a backup locks the file.
_BUSY_TIMEOUT_S: Final = 5.0
_RECOVERY_HINT: Final = "restore a backup, or move the file away to start with an empty registry"

_SCHEMA: Final = (
    "CREATE TABLE head (one INTEGER PRIMARY KEY CHECK (one = 1), epoch INTEGER NOT NULL)",
    "INSERT INTO head (one, epoch) VALUES (1, 0)",
    "CREATE TABLE records (key TEXT PRIMARY KEY, crc INTEGER NOT NULL, data BLOB NOT NULL)"
    " WITHOUT ROWID",
)
_PUT: Final = "INSERT OR REPLACE INTO records (key, crc, data) VALUES (?, ?, ?)"
_REMOVE: Final = "DELETE FROM records WHERE key = ?"


class SqliteStorage(Storage):
    """A SQLite registry backend that performs all I/O on one dedicated thread."""

    def __init__(self, work_dir: Path) -> None:
        """Open or create the database, and block until it has been verified.

        Raises InvalidValue if the file is not a registry, is too new, is corrupt or is unusable,
        and Unavailable if the disk is full.
        """
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="registry")
        try:
            self._file = self._thread.submit(_open_file, work_dir / NAME).result()
        except BaseException:
            self._thread.shutdown()
            raise

    async def claim(self, at_least: int = 0) -> Claimed:
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, self._file.claim, at_least)

    async def write(self, operations: Sequence[Operation]) -> None:
        check(operations)
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(self._thread, self._file.write, operations)

    async def raise_epoch(self, at_least: int) -> int:
        loop = asyncio.get_running_loop()
        return await loop.run_in_executor(self._thread, self._file.raise_epoch, at_least)

    async def stamp(self, version: int) -> None:
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(self._thread, self._file.stamp, version)

    async def close(self) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(RuntimeError):  # Already closed.
            await loop.run_in_executor(self._thread, self._file.close)
        self._thread.shutdown()


def peek_all(work_dir: Path) -> Claimed:
    """Read a registry without changing it, even while a master uses it. Raises InvalidValue."""
    path = work_dir / NAME
    try:
        # If the WAL belongs to another database file, `immutable` makes SQLite ignore the WAL.
        uri = f"{path.absolute().as_uri()}?mode=ro&immutable={int(wal.is_foreign(path))}"
        with contextlib.closing(sqlite3.connect(uri, uri=True, timeout=_BUSY_TIMEOUT_S)) as db:
            db.execute("BEGIN")
            reader = _Reader(path, db)
            return reader.contents() if reader.has_tables() else Claimed(0, {})
    except (sqlite3.Error, OSError) as error:
        raise _invalid(path, f"cannot be read: {error}") from None


def _invalid(path: Path, reason: str) -> InvalidValue:
    return InvalidValue("registry", str(path), reason)


def _make_private(path: Path) -> None:
    """Make the database and its WAL accessible only to their owner.

    The files hold secrets, and restoring them from a backup may have loosened their permissions.
    """
    for file in (path, Path(f"{path}-wal")):
        if file.is_file() and (mode := file.stat().st_mode) & 0o077:
            try:
                file.chmod(mode & 0o700)
            except OSError as error:
                log.warning("other users can access the registry", path=str(file), error=error)


class _Reader:
    """A reader that validates a registry database. Methods raise InvalidValue or sqlite3.Error."""

    def __init__(self, path: Path, db: sqlite3.Connection) -> None:
        self._path = path
        self._db = db

    def has_tables(self) -> bool:
        """Validate the database's application ID and format. Return False for a new database."""
        (application,) = self._db.execute("PRAGMA application_id").fetchone()
        (version,) = self._db.execute("PRAGMA user_version").fetchone()
        (tables,) = self._db.execute("SELECT count(*) FROM sqlite_master").fetchone()
        if tables and application != _APPLICATION_ID:
            raise _invalid(self._path, "is not a master registry")
        if version > FORMAT:
            reason = f"has format {version}, and this version supports up to {FORMAT}"
            raise _invalid(self._path, reason)
        return bool(tables)

    def epoch(self) -> int:
        row = self._db.execute("SELECT epoch FROM head").fetchone()
        if row is None or not isinstance(row[0], int):
            raise _invalid(self._path, f"is damaged: it has no epoch; {_RECOVERY_HINT}")
        return row[0]

    def contents(self) -> Claimed:
        (version,) = self._db.execute("PRAGMA user_version").fetchone()
        found = Claimed(self.epoch(), {}, version)
        for key, crc, data in self._db.execute("SELECT key, crc, data FROM records"):
            if not isinstance(data, bytes) or zlib.crc32(data) != crc:
                raise _invalid(self._path, f"is damaged at record {shown(key)}; {_RECOVERY_HINT}")
            found.records[key] = data
        return found


def _open_file(path: Path) -> _File:
    try:
        return _File(path, exclusive=False)
    except Unavailable:
        # The disk has no room for the WAL index, which an exclusive connection keeps in memory.
        return _File(path, exclusive=True)


class _File:
    """The blocking implementation of SqliteStorage. Use from a single thread."""

    def __init__(self, path: Path, *, exclusive: bool) -> None:
        self.path = path
        self._epoch = 0
        try:
            path.touch(mode=0o600)
            _make_private(path)
            wal.set_aside_if_foreign(path)
            self._db = sqlite3.connect(path, isolation_level=None, timeout=_BUSY_TIMEOUT_S)
        except (sqlite3.Error, OSError) as error:
            self._require_space(error)
            raise _invalid(self.path, f"cannot be opened: {error}") from None
        self._reader = _Reader(path, self._db)
        try:
            self._open(exclusive)
            self._reader.contents()
            self._reserve = Reserve(path, self._db)
        except (sqlite3.Error, OSError) as error:
            self._db.close()
            self._require_space(error)
            raise _invalid(self.path, f"cannot be used: {error}; {_RECOVERY_HINT}") from None
        except InvalidValue:
            self._db.close()
            raise

    def _open(self, exclusive: bool) -> None:
        db = self._db
        if kind := wal.network_file_system(self.path):
            # Hosts cannot share the memory-mapped WAL index. With exclusive locking, SQLite keeps
            # the index in private memory.
            exclusive = True
            log.warning(
                "the registry is on a network file system, whose locks must work across hosts",
                path=str(self.path),
                type=kind,
            )
        if exclusive:
            db.execute("PRAGMA locking_mode = EXCLUSIVE")
        tables = self._reader.has_tables()
        wal.enable(db)
        db.execute("PRAGMA synchronous = FULL")
        if not tables:
            with self._transaction():
                for statement in _SCHEMA:
                    db.execute(statement)
                db.execute(f"PRAGMA application_id = {_APPLICATION_ID}")
                db.execute(f"PRAGMA user_version = {FORMAT}")
        (found,) = db.execute("PRAGMA integrity_check(1)").fetchone()
        if found != "ok":
            raise _invalid(self.path, f"is damaged: {found}; {_RECOVERY_HINT}")

    # --- Calls -----------------------------------------------------------------------------------

    def claim(self, at_least: int) -> Claimed:
        with self._translate_errors():
            # Restart the WAL twice, because a WAL is accepted for a database file with either of
            # its two stamps (see wal.py). No earlier backup of the file then matches the WAL.
            wal.restart(self._db)
            wal.restart(self._db)
        with self._translate_errors(), self._transaction():
            epoch = next_epoch(self._reader.epoch(), at_least)
            self._db.execute("UPDATE head SET epoch = ?", (epoch,))
            claimed = self._reader.contents()
        self._epoch = epoch
        self._refill_reserve()
        return claimed

    def write(self, operations: Sequence[Operation]) -> None:
        with self._translate_errors(), self._fenced():
            for key, value in coalesce(operations).items():
                if value is None:
                    self._db.execute(_REMOVE, (key,))
                else:
                    self._db.execute(_PUT, (key, zlib.crc32(value), value))
        self._restart_wal_if_due()
        self._refill_reserve()

    def raise_epoch(self, at_least: int) -> int:
        with self._translate_errors(), self._fenced():
            epoch = next_epoch(self._epoch, at_least)
            self._db.execute("UPDATE head SET epoch = ?", (epoch,))
        self._epoch = epoch
        return epoch

    def stamp(self, version: int) -> None:
        with self._translate_errors(), self._fenced():
            self._db.execute(f"PRAGMA user_version = {version:d}")

    def close(self) -> None:
        if self._epoch:
            # SQLite would delete the WAL, whose space the next start needs if the disk is full.
            # Keep the file, but move its commits into the database.
            with contextlib.suppress(sqlite3.Error):
                self._db.setconfig(sqlite3.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE)
                wal.restart(self._db)
        self._db.close()
        self._reserve.close()

    # --- Helpers ---------------------------------------------------------------------------------

    def _restart_wal_if_due(self) -> None:
        try:
            if wal.is_due(self.path):
                wal.restart(self._db)
        except (sqlite3.Error, OSError) as error:
            # No data is lost: the write is durable in the WAL. The next write retries the
            # checkpoint.
            log.warning("cannot checkpoint the registry", path=str(self.path), error=error)

    def _refill_reserve(self) -> None:
        # This fails while the disk is full. The next write tries again.
        with contextlib.suppress(sqlite3.Error, OSError):
            self._reserve.refill()

    @contextlib.contextmanager
    def _transaction(self) -> Iterator[None]:
        """Run the block in a transaction, rolling back on error."""
        # Take the write lock first, so that reads in the block stay valid.
        self._db.execute("BEGIN IMMEDIATE")
        try:
            yield
            self._db.execute("COMMIT")
        except BaseException:
            with contextlib.suppress(sqlite3.Error):  # SQLite may have rolled back already.
                self._db.execute("ROLLBACK")
            raise

    @contextlib.contextmanager
    def _fenced(self) -> Iterator[None]:
        """Run the block in a transaction, raising Superseded if the stored epoch has changed."""
        if not self._epoch:
            raise InternalError("the registry was not claimed")
        with self._transaction():
            stored = self._reader.epoch()
            if stored != self._epoch:
                raise Superseded(self._epoch, stored)
            yield

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            self._require_space(error)
            raise Unavailable(
                f"registry {self.path}: {error}", path=str(self.path), reason=str(error)
            ) from error

    def _require_space(self, error: Exception) -> None:
        if self.path.parent.is_dir() and is_disk_full(error, self.path.parent):
            raise Unavailable(f"registry {self.path}: the disk is full", disk_full=True) from error
