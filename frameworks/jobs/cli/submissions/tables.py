"""Text and JSON output of submissions."""

from __future__ import annotations

import shlex
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields
from itertools import groupby
from typing import TYPE_CHECKING, Final

from frameworks.jobs.cli import display
from frameworks.jobs.cli.display import age_column, column
from frameworks.jobs.protocol import Json
from mesos_py.base.human_units import format_duration
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli.output import Column, Row, amount
from mesos_py.errors import shortened
from mesos_py.model.run_states import NOT_STARTED
from mesos_py.resources.gpus import count_gpus

if TYPE_CHECKING:
    from frameworks.jobs.client import Dependency, Record, Submission

_SCREEN_ROWS: Final = 20


def _flat(value: Submission | Record | Dependency) -> Json:
    # `asdict` copies every value, which is slow for long lists.
    return {each.name: getattr(value, each.name) for each in fields(value)}


def run_counts(submission: Submission) -> Mapping[str, int]:
    """Return the number of indices in each state."""
    return submission.run_counts or Counter(each.run_state for each in submission.records)


def row_of(submission: Submission) -> Json:
    """Return a submission as --json prints it."""
    return _flat(submission) | {
        "after": list(map(_flat, submission.after)),
        "records": list(map(_flat, submission.records)),
        "counts": submission.counts or Counter(each.state for each in submission.records),
        "run_counts": run_counts(submission),
    }


def progress(row: Row) -> str:
    """Format the number of indices in each state."""
    return ", ".join(f"{count} {state}" for state, count in row["run_counts"].items() if count)


def _duration(record: Row) -> str:
    if record["start_time"] is None or record["run_state"] in NOT_STARTED:
        return ""
    return format_duration(max(0.0, (record["end_time"] or time.time()) - record["start_time"]))


def _exit(record: Row) -> str:
    return f"signal {record['signal']}" if record["signal"] else amount(record["exit_code"])


def _message(record: Row) -> str:
    previous = record["previous_message"] and f"previous attempt: {record['previous_message']}"
    return "; ".join(filter(None, (record["message"], previous)))


def _parameters(record: Row) -> str:
    pairs = (record["parameters"] or {}).items()
    return " ".join(f"{name}={shlex.quote(value)}" for name, value in pairs)


def _merged(records: Sequence[Row]) -> Iterator[Row]:
    """Merge the rows of consecutive indices that are otherwise equal, such as waiting indices."""
    # An index minus its position stays the same for as long as the indices are consecutive.
    for _, group in groupby(enumerate(records), lambda e: {**e[1], "index": e[1]["index"] - e[0]}):
        first, *rest = (record for _, record in group)
        yield {**first, "index": f"{first['index']}-{rest[-1]['index']}"} if rest else first


_SUBMISSIONS: Final = (
    Column("NUMBER", lambda row: str(row["number"]), right=True),
    Column("NAME", lambda row: shortened(row["name"], 40)),
    *map(column, ("owner", "user")),
    column("run_state", "STATE"),
    Column("INDICES", progress),
    age_column("AGE", "submit_time"),
    Column("COMMAND", lambda row: shortened(row["command"], 60)),
    column("message"),
)
_RECORDS: Final = (
    Column("INDEX", lambda row: f"{row['number']}_{row['index']}"),
    column("run_state", "STATE"),
    column("cause"),
    Column("EXIT", _exit, right=True),
    Column("HOSTS", lambda row: shortened(",".join(map(agent_name, row["hosts"])), 60)),
    Column("DURATION", _duration, right=True),
    *display.USAGE,
    column("restarts", right=True),
    Column("MESSAGE", _message),
)


def show(submissions: Sequence[Submission], *, as_json: bool) -> None:
    """Print submissions, followed by the records of their indices, if any."""
    rows = list(map(row_of, submissions))
    if as_json:
        display.show_json({"submissions": rows})
    elif not rows:
        display.say("no submissions")
    else:
        display.table(rows, _SUBMISSIONS)
        records = [each | {"number": row["number"]} for row in rows for each in row["records"]]
        if len(records) > _SCREEN_ROWS:
            records = list(_merged(records))
        has_gpus = any(count_gpus(each.resources) for each in submissions)
        first, *others = display.with_gpus(_RECORDS, has_gpus)
        of_grid = [Column("PARAMETERS", _parameters)] * any(each.grid for each in submissions)
        display.section("indices", records, (first, *of_grid, *others))
        if len(records) > _SCREEN_ROWS and len(rows) == 1:
            # Repeat the summary, which has scrolled off the screen.
            display.section("summary", rows, _SUBMISSIONS)
        for each in submissions:
            if each.warning:
                display.say(f"warning: {each.warning}")
            if each.records and (origin := display.describe_origin(each.git, each.rerun_of)):
                display.say(f"{each.number}: {origin}")
            if each.results and each.records:
                display.say(f"{each.number}: {each.results}")
