"""The record of a submission, as clients read it from the jobs API."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

RECORD_PATH: Final = "/submissions/record"
# The columns that the table of a sweep's results has beside the parameters.
TABLE_COLUMNS: Final = ("index", "state", "folder")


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
