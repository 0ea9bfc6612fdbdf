"""Disk space that the SQLite registry holds in advance, so that it stays writable on a full disk.

A placeholder file that is deleted when the disk fills would not do: the job that filled the disk
takes the freed space at once. The space is therefore allocated inside the registry's own files. The
database keeps free pages, and the WAL keeps its full size and is overwritten in place.
"""

from __future__ import annotations

import os
import sqlite3
from pathlib import Path
from typing import Final

from master.registry import wal

FREE_BYTES: Final = 4 * 1024 * 1024


class Reserve:
    """The spare space in one database and its WAL. Methods raise OSError or sqlite3.Error."""

    def __init__(self, path: Path, db: sqlite3.Connection) -> None:
        self._path = path
        self._db = db
        # This stays open, because closing any descriptor of the file would drop SQLite's locks.
        self._fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        self._has_wal_space = False

    def refill(self) -> None:
        """Allocate the WAL, and add free pages once half of them have been used."""
        if not self._has_wal_space:
            with wal.path_of(self._path).open("r+b") as file:
                os.posix_fallocate(file.fileno(), 0, wal.ALLOCATED_BYTES)
            self._has_wal_space = True
        page_bytes, free_pages = self._pragma("page_size"), self._pragma("freelist_count")
        if free_pages * page_bytes >= FREE_BYTES // 2:
            return
        # Allocate the pages before SQLite uses them. If the disk filled up between the commit and
        # the checkpoint, the WAL could not be restarted any more.
        used_bytes = (self._pragma("page_count") - free_pages) * page_bytes
        os.posix_fallocate(self._fd, 0, used_bytes + FREE_BYTES)
        with self._db:
            self._db.execute("BEGIN IMMEDIATE")
            # Leave a margin for the overhead of each page.
            size = FREE_BYTES * 98 // 100
            self._db.execute("CREATE TABLE reserve AS SELECT zeroblob(?)", (size,))
            self._db.execute("DROP TABLE reserve")
        wal.restart(self._db)

    def close(self) -> None:
        """Call this after closing the database."""
        os.close(self._fd)

    def _pragma(self, name: str) -> int:
        return int(self._db.execute(f"PRAGMA {name}").fetchone()[0])
