"""Write the record of a submission beside its copied results, and a table of a sweep's indices."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from mesos_py.cli import work
from mesos_py.errors import MesosPyError
from mesos_py.formats import FORMAT_KEY
from mesos_py.model.copy_names import RECORD
from mesos_py.model.run_records import TABLE_COLUMNS, read_record
from mesos_py.model.work_names import Work

if TYPE_CHECKING:
    from mesos_py.cli.copying.copier import Copier
    from mesos_py.operator import OperatorClient

TABLE: Final = "indices.csv"
_FORMAT: Final = 1
# A spreadsheet would evaluate a cell that starts like this, unless the cell is a number.
_FORMULA: Final = re.compile(r"(?![-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?\Z)\s*[-+=@]")


def write(
    client: OperatorClient, copier: Copier, dest: Path, number: int, index: int | None = None
) -> None:
    """Write the record of a submission, or of one index, into the folder that has its results."""
    try:
        record = read_record(partial(work.request, client), number, index)
        text = json.dumps({FORMAT_KEY: _FORMAT, **record}, indent=2, ensure_ascii=False)
        copier.add_file(dest / RECORD, f"{text}\n".encode())
        if len(record["indices"]) > 1:
            copier.add_file(dest / TABLE, table_of(record, dest).encode())
    except (MesosPyError, OSError) as error:
        copier.warn(str(dest / RECORD), str(error))


def write_for(client: OperatorClient, copier: Copier, dest: str, run: Work | None) -> None:
    """Write the record of the work that was copied to `dest`, if that work is a submission."""
    if run is not None and run.number is not None and Path(dest).is_dir():
        write(client, copier, Path(dest), run.number, None if run.is_gang else run.only)


def table_of(record: Mapping[str, Any], dest: Path) -> str:
    """Return a CSV table with the parameters, the state and the folder of each index."""
    text = io.StringIO()
    index, *others = TABLE_COLUMNS
    table = csv.DictWriter(text, [index, *record.get("grid", ()), *others], lineterminator="\n")
    table.writeheader()
    for each in record["indices"]:
        values = {name: _as_text(value) for name, value in each.get("parameters", {}).items()}
        folder = each["index"] if (dest / str(each["index"])).is_dir() else ""
        table.writerow({"index": each["index"], "state": each["state"], "folder": folder, **values})
    return text.getvalue()


def _as_text(value: str) -> str:
    return f"'{value}" if _FORMULA.match(value) else value
