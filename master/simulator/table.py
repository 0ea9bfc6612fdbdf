"""The result tables of the simulator's commands."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mesos_py.cli import output
from mesos_py.cli.output import Column


def number_column(title: str, key: str, spec: str) -> Column:
    """Return a right-aligned column that formats one key, or shows a dash if it has no value."""
    return Column(
        title, lambda row: "-" if row.get(key) is None else format(row[key], spec), right=True
    )


def show_rows(rows: Sequence[Mapping[str, Any]], columns: Sequence[Column]) -> None:
    """Print a table."""
    output.show(rows, columns, as_json=False, empty="no results")
