"""Checkpoints of earlier formats, for the tests of the migration."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from agent.checkpoint import store
from agent.checkpoint.copies import opened
from agent.core.recovery import Record
from agent.core.state.journal import Change, Kind, RecordKey

FIXTURES: Final = Path(__file__).parents[2] / "fixtures"


def copy_fixture(work_dir: Path, format: int) -> Path:
    """Copy a file that was written once by the code that had this format. Never regenerate it."""
    fixture = FIXTURES / f"checkpoint-format-{format}.sqlite"
    with opened(path := Path(shutil.copy(fixture, work_dir / store.NAME))) as db:
        # The fixtures are compacted, whereas an agent's file is in WAL mode.
        db.execute("PRAGMA journal_mode = WAL")
    return path


def write(work_dir: Path, records: Mapping[tuple[Kind, RecordKey], bytes], format: int) -> None:
    """Replace the checkpoint with one that has these records and this format."""
    store.delete_checkpoint(work_dir)
    with contextlib.closing(store.Checkpoint(work_dir)) as checkpoint:
        checkpoint.write([Change(kind, key, data) for (kind, key), data in records.items()])
    with opened(checkpoint.path) as db:
        db.execute(f"PRAGMA user_version = {format}")


def contents(path: Path) -> tuple[Any, list[Record]]:
    """Return the format and the records of a database."""
    with opened(path) as db:
        return store.format_of(db, path), store.read_records(db)
