"""The `mesos-py usage` command."""

from __future__ import annotations

import time
from operator import itemgetter
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.consumption import utilization
from mesos_py.base.exit_codes import Exit
from mesos_py.cli import output
from mesos_py.cli.options import json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_HOURS = ("cpu_hours", "mem_gb_hours", "gpu_hours")
# The master reads all tasks since --since, which can be millions in a year.
_LONG_WINDOW_S: Final = 31 * 86_400
_LONG_WAIT_S: Final = 60.0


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
@click.option(
    "--per",
    type=click.Choice(["day", "week", "month"]),
    help="Report each local day, week (from Monday) or month separately.",
)
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV instead of a table.")
@json_option
@with_master
def command(
    client: OperatorClient,
    *,
    by: str,
    since: str,
    until: str | None,
    per: str | None,
    as_csv: bool,
    as_json: bool,
) -> int:
    """Report the CPU, memory and GPU hours allocated to each role or user.

    \b
    Examples:
      mesos-py usage --by user --since 7d
      mesos-py usage --by user --since 12w --per week
      mesos-py usage --since 2026-11-01 --until 2026-12-01 --csv

    The LOST columns show the part that preempted tasks had used, and that has to be repeated.
    CPU-HOURS exclude the time that tasks lent CPUs, which PAUSED-HOURS show. With the master's
    --usage-half-life, PAST-USAGE is the current mean that affects shares, whatever the window.
    GPU-USE is the mean utilization of the GPUs, and IDLE-GPU-HOURS are the time in which they
    computed nothing. Both leave out the UNMEASURED-GPU-HOURS.
    OUTSIDE-GPU-HOURS are the use of GPUs outside the cluster, as over SSH or from cron.

    Running tasks and executors' own resources count, and only time within the window does. If
    the history lacks part of the window, the command says why and exits with status 5.
    """
    from mesos_py.cli import history, usage_report
    from mesos_py.cli.usage_report import Given, period_name, rows_of

    if as_csv and as_json:
        raise click.UsageError("specify --csv or --json, but not both")
    now_s = time.time()
    query = usage_report.query_of(
        by, Given("--since", since), Given("--until", until), Given("--per", per), now_s
    )
    report = client.usage_report(
        by,
        since=query.since,
        until=None if until is None else query.until,
        period_starts=query.period_starts,
        wait_s=_LONG_WAIT_S if now_s - query.since > _LONG_WINDOW_S else 0.0,
    )
    names, rows = [by], rows_of(report, report.rows, by)
    if per:
        names = ["period", by]
        rows = [
            {"period": period_name(period, per), **row}
            for period in report.periods
            for row in rows_of(report, period.rows, by)
        ]
    if as_csv:
        output.show_csv(rows, [*names, *usage_report.KEYS])
    else:
        columns = [
            *(Column(name.upper(), itemgetter(name)) for name in names),
            Column("TASKS", lambda row: str(row["tasks"]), right=True),
            *map(_hours_column, _HOURS),
            Column("PREEMPTED", lambda row: _shown(row["preempted_tasks"], "d"), right=True),
            _hours_column("lost_cpu_hours"),
        ]
        if any(row["gpu_hours"] for row in rows):
            columns += _hours_column("lost_gpu_hours"), Column("GPU-USE", _gpu_use, right=True)
            columns += map(_hours_column, ("idle_gpu_hours", "unmeasured_gpu_hours"))
        for name in ("outside_gpu_hours", "paused_hours"):
            if any(row[name] for row in rows):
                columns.append(_hours_column(name))
        if report.HasField("usage_half_life_seconds"):
            columns.append(Column("PAST-USAGE", _past_usage))
        output.show(rows, columns, as_json=as_json, empty="no allocations in this window")
    history.report("usage", report.coverage)
    return Exit.INCOMPLETE if report.coverage.gaps else Exit.OK


def _hours_column(name: str) -> Column:
    return Column(name.upper().replace("_", "-"), lambda row: _shown(row[name]), right=True)


def _gpu_use(row: Row) -> str:
    percent = utilization(row["busy_gpu_hours"], row["measured_gpu_hours"] or 0)
    return output.gpu_use(percent) if row["gpu_hours"] else ""


def _past_usage(row: Row) -> str:
    from mesos_py.cli.usage_report import PAST

    return output.amounts({name: row[key] for key, name in PAST.items() if row[key]})


def _shown(value: float | None, spec: str = ".3f") -> str:
    return "-" if value is None else format(value, spec)
