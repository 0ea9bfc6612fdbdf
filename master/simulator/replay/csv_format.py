"""The reader for CSV traces."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final

from master.simulator.replay.columns import AMOUNTS, Names, Source, note_columns, select
from master.simulator.replay.delimited import Table
from master.simulator.replay.row_jobs import add_jobs
from master.simulator.replay.trace import Trace
from mesos_py.errors import InvalidValue

# The accepted column names for each field: mesos-py's own name, and then the names in the Alibaba,
# Batsim, Helios and Philly traces.
NAMES: Final = {
    "submit": "submit submit_time submitted_time submission_time creation_time arrival_time",
    "start": "start start_time starting_time scheduled_time",
    "duration": "duration run_time execution_time",
    "end": "end end_time finish_time deletion_time",
    "time_limit": "time_limit requested_time",
    "cpus": "cpus cpu_num num_cpu num_cpus cpu_milli/1000",
    "gpus": "gpus gpu_num num_gpu num_gpus",
    "mem": "mem memory_mib",
    "disk": "disk",
    "count": "count",
    "nodes": "node_num",
    "processors": "requested_number_of_resources requested_number_of_processors",
    "role": "role vc",
    "gang": "gang",
    "user": "user",
    "job": "job",
    "kind": "kind",
    "pausable": "pausable",
    "same": "same",
    "interactive": "interactive",
}
_OWN_NAMES: Final = {field: field for field, names in NAMES.items() if field in names.split()}


def read_csv(table: Table, chosen: Names) -> Trace:
    """Read one job per row. Raises InvalidValue naming the line and field."""
    # If the file has this command's own column names, ignore the aliases from other trace formats,
    # which could mean something else here.
    is_own = {"submit", "duration", "cpus"} <= set(table.keys)
    sources, trace = select(table, _OWN_NAMES if is_own else NAMES, chosen), Trace()
    note_columns(table, sources, trace.notes)
    add_jobs(trace, table, sources, _job_rows(table, sources, trace.notes))
    return trace


def _job_rows(
    table: Table, sources: Mapping[str, Source], notes: Counter[str]
) -> Iterator[tuple[str, list[str]]]:
    width = len(table.first)
    needed = min(sources[f].position for f in (*AMOUNTS, "processors") if f in sources)
    for where, cells in table.rows(notes):
        if len(cells) == 1 and not cells[0][0].isdigit():
            # Skip a footer such as "(12 rows)", or a line of dashes.
            notes["skipped lines without a delimiter"] += 1
            continue
        if len(cells) <= needed or (table.has_header and any(cells[width:])):
            reason = f"has {len(cells)} fields, but line {table.number} has {width}"
            raise InvalidValue(where, table.delimiter.join(cells), reason)
        yield where, cells
