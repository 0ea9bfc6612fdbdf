"""Write the record of a submission beside its copied results, and a table of a sweep's indices."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from mesos_py.cli import work
from mesos_py.errors import MesosPyError
from mesos_py.model.copy_names import RECORD
from mesos_py.model.run_records import TABLE, as_text, read_record, table_of
from mesos_py.model.work_names import Work

if TYPE_CHECKING:
    from mesos_py.cli.copying.copier import Copier
    from mesos_py.operator import OperatorClient


def write(
    client: OperatorClient, copier: Copier, dest: Path, number: int, index: int | None = None
) -> None:
    """Write the record of a submission, or of one index, into the folder that has its results."""
    try:
        record = read_record(partial(work.request, client), number, index)
        copier.add_file(dest / RECORD, as_text(record).encode())
        if len(record["indices"]) > 1:
            table = table_of(record, lambda each: (dest / str(each)).is_dir())
            copier.add_file(dest / TABLE, table.encode())
    except (MesosPyError, OSError) as error:
        copier.warn(str(dest / RECORD), str(error))


def write_for(client: OperatorClient, copier: Copier, dest: str, run: Work | None) -> None:
    """Write the record of the work that was copied to `dest`, if that work is a submission."""
    if run is not None and run.number is not None and Path(dest).is_dir():
        write(client, copier, Path(dest), run.number, None if run.is_gang else run.only)
