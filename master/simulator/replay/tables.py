"""The tables that `mesos-py simulate replay` prints."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from master.simulator.table import number_column, show_rows
from mesos_py.base.human_units import format_duration
from mesos_py.cli.output import Column

if TYPE_CHECKING:
    from master.simulator.metrics import Json


def _duration(title: str, key: str) -> Column:
    return Column(
        title, lambda row: "-" if row[key] is None else format_duration(row[key]), right=True
    )


def show_roles(results: Sequence[Json]) -> None:
    """Print each role's scenarios next to each other, and then the totals."""
    roles = sorted({role for result in results for role in result["roles"]})
    rows = [
        {**result["roles"][role], "role": role, "name": result["name"]}
        for role in (roles if len(roles) > 1 else ())
        for result in results
        if role in result["roles"]
    ]
    rows += [{**result, "role": "(all)" if len(roles) > 1 else roles[0]} for result in results]
    for row in rows:
        row["cpu"], row["gpu"] = map(row["utilization"].get, ("cpus", "gpus"))
    idle = number_column("GPUS IDLE IN WAITS", "idle_gpu_fraction", ".1%")
    never = number_column("NEVER STARTED", "never_started", "d")
    columns = [
        Column("ROLE", lambda row: row["role"]),
        Column("SCENARIO", lambda row: row["name"]),
        number_column("TASKS", "tasks", "d"),
        *([never] if any(row["never_started"] for row in rows) else []),
        number_column("WAIT S", "wait_mean_s", ".1f"),
        number_column("P90 S", "wait_p90_s", ".1f"),
        number_column("MAX S", "wait_max_s", ".1f"),
        number_column("CPU USE", "cpu", ".1%"),
        *([number_column("GPU USE", "gpu", ".1%")] if any(row["gpu"] for row in rows) else []),
        *([idle] if any(row.get("idle_gpu_fraction") is not None for row in rows) else []),
        number_column("MAKESPAN S", "makespan_s", ".1f"),
    ]
    show_rows(rows, columns)


def show_users(rows: Sequence[Json]) -> None:
    """Print the turnaround, the lost work and the CPU loans of each row."""
    columns = [
        Column("USER", lambda row: row["user"]),
        Column("SCENARIO", lambda row: row["name"]),
        number_column("JOBS", "jobs", "d"),
        _duration("TURNAROUND", "turnaround_mean_s"),
        _duration("DELAY", "delay_mean_s"),
        _duration("MAX DELAY", "delay_max_s"),
        number_column("KILLS", "kills", "d"),
    ]
    for name, title in (("cpus", "CPU"), ("gpus", "GPU")):
        if any(name in row["lost_hours"] for row in rows):
            for row in rows:
                row[name], row[title] = row["lost_hours"].get(name), row["lost_fraction"].get(name)
            columns.append(number_column(f"LOST {title}-HOURS", name, ".1f"))
            columns.append(number_column("LOST", title, ".2%"))
    if any(row["pauses"] for row in rows):
        columns += [number_column("LOANS", "pauses", "d"), _duration("LENT-FOR", "paused_s")]
    show_rows(rows, columns)


def show_reservations(rows: Sequence[Json]) -> None:
    """Print a table of the advance reservations' results, if there are any."""
    if not rows:
        return
    click.echo()
    columns = [
        Column("RESERVED FOR", lambda row: row["role"]),
        Column("SCENARIO", lambda row: row["name"]),
        _duration("START", "start_s"),
        _duration("DELAY", "delay_s"),
        number_column("KILLS", "kills", "d"),
    ]
    show_rows(rows, columns)
