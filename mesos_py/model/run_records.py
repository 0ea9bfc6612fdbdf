"""The record of a submission, as clients read it from the jobs API and write it beside results."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from mesos_py.formats import FORMAT_KEY

RECORD_PATH: Final = "/submissions/record"
# The columns that the table of a sweep's results has beside the parameters.
TABLE_COLUMNS: Final = ("index", "state", "folder")
TABLE: Final = "indices.csv"
_FORMAT: Final = 1
# A spreadsheet would evaluate a cell that starts like this, unless the cell is a number.
_FORMULA: Final = re.compile(r"(?![-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?\Z)\s*[-+=@]")


def read_record(
    send: Callable[[str, str, Mapping[str, str]], Any], number: int, index: int | None = None
) -> dict[str, Any]:
    """Return the record of a submission with all its indices, or with one. Raises MesosPyError."""
    query = {"number": str(number)} | ({} if index is None else {"index": str(index)})
    record = dict(send("GET", RECORD_PATH, query))
    while (start := record.pop("next")) is not None:
        page = send("GET", RECORD_PATH, query | {"from": str(start)})
        record["indices"] += page["indices"]
        record["next"] = page["next"]
    return record


def as_text(record: Mapping[str, Any]) -> str:
    """Return the content of the file that holds a record."""
    return json.dumps({FORMAT_KEY: _FORMAT, **record}, indent=2, ensure_ascii=False) + "\n"


def table_of(record: Mapping[str, Any], has_folder: Callable[[int], bool]) -> str:
    """Return a CSV table with the parameters, the state and the folder of each index."""
    text = io.StringIO()
    index, *others = TABLE_COLUMNS
    table = csv.DictWriter(text, [index, *record.get("grid", ()), *others], lineterminator="\n")
    table.writeheader()
    for each in record["indices"]:
        values = {name: _as_cell(value) for name, value in each.get("parameters", {}).items()}
        folder = each["index"] if has_folder(each["index"]) else ""
        table.writerow({"index": each["index"], "state": each["state"], "folder": folder, **values})
    return text.getvalue()


def _as_cell(value: str) -> str:
    return f"'{value}" if _FORMULA.match(value) else value
