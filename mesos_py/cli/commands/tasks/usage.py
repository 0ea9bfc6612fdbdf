"""The `mesos-py usage` command."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.consumption import utilization
from mesos_py.base.exit_codes import Exit
from mesos_py.cli import output
from mesos_py.cli.options import json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_HOURS = ("cpu_hours", "mem_gb_hours", "gpu_hours")
_LOSSES: Final = ("preempted_tasks", "lost_cpu_hours", "lost_mem_gb_hours", "lost_gpu_hours")
_PAUSES: Final = ("paused_hours", "paused_cpu_hours")
_GPU_USE: Final = ("measured_gpu_hours", "busy_gpu_hours")
# The master reads all tasks since --since, which can be millions in a year.
_LONG_WINDOW_S: Final = 31 * 86_400
_LONG_WAIT_S: Final = 60.0
_OUTSIDE: Final = "outside_gpu_hours"
_PAST: Final = {"past_cpus": "cpus", "past_mem_mb": "mem", "past_gpus": "gpus"}


@click.command(short_help=SUMMARIES["usage"])
@click.option(
    "--by",
    type=click.Choice(["role", "user"]),
    default="role",
    show_default=True,
    help="Group by the tasks' role, or by the user that they ran as.",
)
@click.option(
    "--since",
    metavar="WHEN",
    default="30d",
    show_default=True,
    help="Start the window this long ago, or at a local time such as 2026-03-01.",
)
@click.option("--until", metavar="WHEN", help="End the window then.  [default: now]")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV instead of a table.")
@json_option
@with_master
def command(
    client: OperatorClient, *, by: str, since: str, until: str | None, as_csv: bool, as_json: bool
) -> int:
    """Report the CPU, memory and GPU hours allocated to each role or user.

    \b
    Examples:
      mesos-py usage --by user --since 7d
      mesos-py usage --since 2026-11-01 --until 2026-12-01 --csv

    The LOST columns show the part that preempted tasks had used, and that has to be repeated.
    CPU-HOURS exclude the time that tasks lent CPUs, which PAUSED-HOURS show. With the master's
    --usage-half-life, PAST-USAGE is the current mean that affects shares, whatever the window.
    GPU-USE is the mean utilization of the GPUs of tasks that have ended.
    OUTSIDE-GPU-HOURS are the use of GPUs outside the cluster, as over SSH or from cron.

    Running tasks and executors' own resources count, and only time within the window does. If
    the history lacks part of the window, the command says why and exits with status 5.
    """
    from mesos_py.cli import history
    from mesos_py.cli.rows import resources

    if as_csv and as_json:
        raise click.UsageError("specify --csv or --json, but not both")
    since_s = history.moment("--since", since)
    until_s = None if until is None else history.moment("--until", until)
    if since_s >= min(time.time(), math.inf if until_s is None else until_s):
        raise InvalidValue("--since", since, "must be in the past, and before --until")
    wait_s = _LONG_WAIT_S if time.time() - since_s > _LONG_WINDOW_S else 0.0
    report = client.usage_report(by, since=since_s, until=until_s, wait_s=wait_s)
    complete, has_past = not report.coverage.gaps, report.HasField("usage_half_life_seconds")
    rows: list[Row] = [
        {
            by: each.name,
            "tasks": each.tasks,
            **{name: round(getattr(each, name), 9) for name in _HOURS},
            # Repeat `complete` in each row, so that a saved report shows whether data is missing.
            "complete": complete,
            **{name: round(getattr(each, name), 9) for name in (*_LOSSES, *_PAUSES)},
            **{
                key: resources(each.past_usage).get(name, 0.0) if has_past else None
                for key, name in _PAST.items()
            },
            **{n: round(getattr(each, n), 9) if each.HasField(n) else None for n in _GPU_USE},
            _OUTSIDE: round(each.outside_gpu_hours, 9),
        }
        for each in report.rows
    ]
    if as_csv:
        output.show_csv(
            rows,
            [by, "tasks", *_HOURS, "complete", *_LOSSES, *_PAUSES, *_PAST, *_GPU_USE, _OUTSIDE],
        )
    else:
        columns = [
            Column(by.upper(), lambda row: row[by]),
            Column("TASKS", lambda row: str(row["tasks"]), right=True),
            *map(_hours_column, _HOURS),
            Column("PREEMPTED", lambda row: _shown(row["preempted_tasks"], "d"), right=True),
            _hours_column("lost_cpu_hours"),
        ]
        if any(row["gpu_hours"] for row in rows):
            columns += _hours_column("lost_gpu_hours"), Column("GPU-USE", _gpu_use, right=True)
        if any(row[_OUTSIDE] for row in rows):
            columns.append(_hours_column(_OUTSIDE))
        if any(row["paused_hours"] for row in rows):
            columns.append(_hours_column("paused_hours"))
        if has_past:
            columns.append(Column("PAST-USAGE", _past_usage))
        output.show(rows, columns, as_json=as_json, empty="no allocations in this window")
    history.report("usage", report.coverage)
    return Exit.OK if complete else Exit.INCOMPLETE


def _hours_column(name: str) -> Column:
    return Column(name.upper().replace("_", "-"), lambda row: _shown(row[name]), right=True)


def _gpu_use(row: Row) -> str:
    percent = utilization(row["busy_gpu_hours"], row["measured_gpu_hours"] or 0)
    return output.gpu_use(percent) if row["gpu_hours"] else ""


def _past_usage(row: Row) -> str:
    return output.amounts({name: row[key] for key, name in _PAST.items() if row[key]})


def _shown(value: float | None, spec: str = ".3f") -> str:
    return "-" if value is None else format(value, spec)
