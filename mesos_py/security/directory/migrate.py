"""Convert `ca/state.json` of an earlier format.

A security directory has no daemon whose start could migrate it, and commands such as `--dry-run`
must not change it. The file is therefore converted whenever it is read, and the first command that
writes it keeps a copy of the old one.

Format 1 has no file. Format 3 added `master_ids`, and format 5 added `aliases`. Format 4 has the
fields of format 3.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from mesos_py.base.atomic_files import write_durably
from mesos_py.formats import backup_name, pop_format

FORMAT: Final = 5


def converted(content: dict[str, Any], version: int) -> dict[str, Any]:
    """Return the content of a file of format `version` with the fields of the current format."""
    added: dict[str, Any] = {}
    if version < 3:
        added["master_ids"] = {}
    if version < 5:
        added["aliases"] = []
    return content | added


def back_up(path: Path) -> None:
    """Keep a copy of a valid file that is about to be replaced, if it has an earlier format."""
    if path.exists() and pop_format(path, json.loads(data := path.read_bytes()), FORMAT) < FORMAT:
        write_durably(path.with_name(backup_name(path.name, FORMAT)), data)
