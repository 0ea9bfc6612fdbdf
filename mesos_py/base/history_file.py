"""The SQLite file behind the master's and the agent's task history.

A daemon must keep working without its history. All I/O therefore runs in threads, every failure
becomes `Unavailable`, and the next write reopens or replaces the file.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import shutil
import sqlite3
import threading
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

from google.protobuf.message import DecodeError

from mesos_py.base.network_mounts import network_file_system
from mesos_py.errors import Unavailable
from mesos_py.formats import UnsupportedFormat, check_format
from mesos_py.telemetry import logs

log = logs.get("history")

T = TypeVar("T")
type Db = sqlite3.Connection

NAME: Final = "history.sqlite"
# Disk space that the history leaves free for the master's registry or the agent's checkpoint. The
# daemons cannot work without those files.
RESERVED_BYTES: Final = 64 << 20
_ROWS_PER_INSERT: Final = 256
_STEPS_PER_CANCEL_CHECK: Final = 1_000_000
_FAILURES: Final = (sqlite3.Error, OSError, DecodeError, UnsupportedFormat)


class Schema(NamedTuple):
    """A history database's application ID, format version, CREATE statements and PRAGMAs."""

    application_id: int
    version: int
    sql: str
    pragmas: str = ""


class _ForeignFile(sqlite3.DatabaseError):
    """The file is a SQLite database, but not the expected history database."""


class HistoryFile:
    """A history database with one writer thread. Use it from the event loop.

    Attributes:
        failures: The number of failed writes and unusable files so far.
        is_remote: Whether the file is on a network file system, which locks out other processes.
    """

    def __init__(self, directory: Path, schema: Schema) -> None:
        self.path = directory / NAME
        self.failures = 0
        self._schema = schema
        self._db: Db | None = None
        self.is_remote = network_file_system(directory) is not None
        self._inode = 0
        self._corrupt = False
        self._problem = ""
        self._writer = ThreadPoolExecutor(1, "history-writer")
        # Lookups and scans have separate threads, so that a lookup never waits for a slow report.
        self._lookups = ThreadPoolExecutor(1, "history-lookup")
        self._scans = ThreadPoolExecutor(2, "history-scan")

    async def write(self, change: Callable[[Db], T]) -> T:
        """Run `change` in a transaction.

        `change` runs again if the database file has to be replaced. Raises Unavailable.
        """
        return await asyncio.wrap_future(self._writer.submit(self._write, change))

    async def read(self, query: Callable[[Db], T], *, scan: bool = False) -> T:
        """Run `query` on a snapshot. Set `scan` if it may be slow. Raises Unavailable."""
        cancelled = threading.Event()
        threads = self._scans if scan else self._lookups
        try:
            return await asyncio.wrap_future(threads.submit(self._read, query, cancelled))
        finally:
            cancelled.set()

    async def close(self) -> None:
        for threads in (self._lookups, self._scans):
            await asyncio.to_thread(threads.shutdown)
        await asyncio.wrap_future(self._writer.submit(self._disconnect))
        self._writer.shutdown()

    def _write(self, change: Callable[[Db], T], *, may_retry: bool = True) -> T:
        try:
            db = self._connection()
            db.execute("BEGIN IMMEDIATE")
            with db:
                result = change(db)
        except _FAILURES as error:
            self._disconnect()
            if is_corruption(error) and may_retry:
                self._corrupt = True
                return self._write(change, may_retry=False)
            self.failures += 1
            if self._problem != str(error):
                self._problem = str(error)
                log.warning("task history cannot be written", path=self.path, error=error)
            raise Unavailable(f"the history cannot be written: {_reason(error)}") from error
        if self._problem:
            self._problem = ""
            log.info("task history is writable again", path=self.path)
        return result

    def _read(self, query: Callable[[Db], T], cancelled: threading.Event) -> T:
        uri, writer = self._uri("ro"), self._db
        try:
            with contextlib.closing(sqlite3.connect(uri, uri=True, isolation_level=None)) as db:
                db.set_progress_handler(cancelled.is_set, _STEPS_PER_CANCEL_CHECK)
                db.execute("BEGIN")
                self._check(db)
                return query(db)
        except _FAILURES as error:
            # Mark the file as corrupt only if the writer thread has not already replaced it.
            if is_corruption(error) and writer is self._db:
                self._corrupt = True
            raise Unavailable(f"the history cannot be read: {_reason(error)}") from error

    def _uri(self, mode: str) -> str:
        # Network file systems cannot share the WAL index. The unix-excl VFS keeps the index in
        # memory and locks other processes out. A read-only connection would release that lock.
        options = "mode=rw&vfs=unix-excl" if self.is_remote else f"mode={mode}"
        return f"{self.path.absolute().as_uri()}?{options}"

    def _connection(self) -> Db:
        if self._corrupt:
            self._set_aside()
        if shutil.disk_usage(self.path.parent).free < RESERVED_BYTES:
            raise OSError(errno.ENOSPC, f"its disk has less than {RESERVED_BYTES >> 20} MB free")
        if self._db is not None and self.path.exists() and self.path.stat().st_ino == self._inode:
            return self._db
        try:
            return self._open()
        except UnsupportedFormat as error:
            # A newer release wrote this file. Leave it intact, and continue in a separate file.
            self.failures += 1
            self.path = self.path.with_name(f"history-format-{self._schema.version}.sqlite")
            log.warning("task history continues in another file", path=self.path, error=error)
            return self._open()

    def _open(self) -> Db:
        self._disconnect()
        if not self.path.exists():
            for suffix in ("-wal", "-shm"):
                Path(f"{self.path}{suffix}").unlink(missing_ok=True)
            self.path.touch(mode=0o600)
        self._inode = self.path.stat().st_ino
        db = self._db = sqlite3.connect(
            self._uri("rw"), uri=True, isolation_level=None, timeout=1.0
        )
        is_new = not scalar(db, "SELECT count(*) FROM sqlite_master")
        if not is_new:
            self._check(db)
        _tune(db, self._schema)
        if is_new:
            db.executescript(
                f"""BEGIN; {self._schema.sql};
                CREATE TABLE meta (key TEXT PRIMARY KEY, value) WITHOUT ROWID;
                INSERT INTO meta VALUES ('file_id', '{uuid.uuid4()}');
                PRAGMA application_id = {self._schema.application_id};
                PRAGMA user_version = {self._schema.version}; COMMIT;"""
            )
        return db

    def _check(self, db: Db) -> None:
        if scalar(db, "PRAGMA application_id") != self._schema.application_id:
            raise _ForeignFile("the file is not a task history")
        check_format(self.path.name, scalar(db, "PRAGMA user_version"), self._schema.version)

    def _set_aside(self) -> None:
        self._disconnect()
        with contextlib.suppress(FileNotFoundError):
            moved = self.path.replace(f"{self.path}.corrupt")
            log.warning("task history is corrupt; starting a new file", moved_to=moved)
        self._corrupt = False
        self.failures += 1

    def _disconnect(self) -> None:
        db, self._db = self._db, None
        if db is not None:
            db.close()


def _tune(db: Db, schema: Schema) -> None:
    db.executescript(
        f"""{schema.pragmas};
        PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA secure_delete = OFF;
        PRAGMA temp_store = MEMORY; PRAGMA journal_size_limit = 33554432;"""
    )


def connect_beside(path: Path, schema: Schema) -> Db:
    """Open a second write connection to a local database that another process has set up."""
    db = sqlite3.connect(f"{path.absolute().as_uri()}?mode=rw", uri=True, isolation_level=None)
    _tune(db, schema)
    return db


def is_corruption(error: Exception) -> bool:
    """Return whether an error means that a history file is damaged."""
    return (
        isinstance(error, _ForeignFile | DecodeError)
        or getattr(error, "sqlite_errorname", "").startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB"))
        # These kinds of corruption have no error code of their own.
        or str(error).startswith(("no such table", "Could not decode", "unsupported file format"))
    )


def _reason(error: Exception) -> str:
    """Describe an error for clients, without the daemon's paths."""
    return getattr(error, "strerror", None) or str(error)


def scalar(db: Db, sql: str, *values: object) -> Any:
    """Return the first column of a query's first row, or None."""
    row = db.execute(sql, values).fetchone()
    return None if row is None else row[0]


def get_meta(db: Db, key: str) -> Any:
    """Return a value of the `meta` table, or 0."""
    return scalar(db, "SELECT value FROM meta WHERE key = ?", key) or 0


def set_meta(db: Db, key: str, value: float) -> None:
    db.execute("REPLACE INTO meta VALUES (?, ?)", (key, value))


def used_bytes(db: Db) -> int:
    """Return the size of the database without its free pages."""
    tables = "pragma_page_count, pragma_freelist_count, pragma_page_size"
    return int(scalar(db, f"SELECT (page_count - freelist_count) * page_size FROM {tables}"))


def insert(db: Db, statement: str, rows: Sequence[Sequence[object]]) -> None:
    """Insert many rows per SQL statement. `{}` in `statement` marks the place for the values.

    This is faster than `executemany`, which releases the GIL for each row and then has to wait for
    the busy event loop to release the GIL again.
    """
    if rows:
        insert_flat(db, statement, list(itertools.chain.from_iterable(rows)), len(rows[0]))


def insert_flat(db: Db, statement: str, values: list[object], width: int) -> None:
    """Insert rows like `insert`, from a flat list that has `width` values per row."""
    start, most = (
        0,
        min(_ROWS_PER_INSERT, db.getlimit(sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER) // width),
    )
    while left := (len(values) - start) // width:
        # Round the batch size down to a power of two, so that few distinct statements are prepared.
        count = 1 << min(most, left).bit_length() - 1
        marks = ",".join([f"({','.join('?' * width)})"] * count)
        db.execute(statement.format(marks), values[start : start + count * width])
        start += count * width
