"""The migration of the agent's history from format 1 to format 2, which indexes launch times."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

from agent.checkpoint.copies import copy_database, opened
from mesos_py.base.history_file import NAME, is_corruption, scalar
from mesos_py.errors import Unavailable
from mesos_py.formats import backup_name
from mesos_py.telemetry import logs

log = logs.get("history")

BACKUP: Final = backup_name(NAME, 2)
_TO_FORMAT_2: Final = """
BEGIN;
ALTER TABLE records ADD COLUMN launched REAL;
CREATE INDEX by_launch ON records (launched) WHERE launched IS NOT NULL;
PRAGMA user_version = 2;
COMMIT;
"""


def migrate(work_dir: Path, application_id: int) -> None:
    """Back up and convert a history of format 1. Blocks, and raises Unavailable."""
    path = work_dir / NAME
    if not path.exists():
        return
    try:
        with opened(path) as db:
            found = scalar(db, "PRAGMA application_id"), scalar(db, "PRAGMA user_version")
            if found == (application_id, 1):
                copy_database(db, work_dir / BACKUP, like=path)
                db.executescript(_TO_FORMAT_2)
                log.info("task history migrated", backup=work_dir / BACKUP)
    except (sqlite3.Error, OSError) as error:
        # A corrupt file needs no migration, because the first write sets it aside.
        if not is_corruption(error):
            raise Unavailable(f"the history cannot be migrated: {error}") from error
