"""The migration of `devices.json` from format 1 to format 2, which adds the Xid errors."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from agent.devices import memo
from mesos_py.base.atomic_files import write_durably
from mesos_py.formats import backup_name, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.devices")

BACKUP: Final = backup_name(memo.NAME, 2)


def migrate(work_dir: Path) -> None:
    """Back up and rewrite a file of format 1. Raises InvalidValue if the file is unusable."""
    path = work_dir / memo.NAME
    if not path.exists():
        return
    content = memo.read(work_dir)
    try:
        data = path.read_bytes()
        if pop_format(path, json.loads(data), memo.FORMAT) < memo.FORMAT:
            write_durably(work_dir / BACKUP, data)
            memo.write(work_dir, content)
    except OSError as error:
        # Format 1 only lacks a table, so a full disk need not keep the agent from its tasks.
        log.warning("devices.json will be migrated at the next start", error=error)
