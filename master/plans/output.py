"""Print plans, reviews and consumer trees for people."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import click

from mesos_py.cli import output
from mesos_py.cli.output import Column, Row
from mesos_py.errors import shortened


def units(amounts: Mapping[str, float]) -> str:
    """Format a quantity as "32" for slots, or as "cpus:4;mem:1024"."""
    if "slots" in amounts:
        return output.amount(amounts["slots"])
    return output.amounts({name: each for name, each in sorted(amounts.items()) if each}) or "0"


def unit_column(key: str) -> Column:
    """Return the column of one quantity."""
    return Column(key.upper(), lambda row: units(row[key]) if row[key] else "", right=True)


def table(rows: Sequence[Row], columns: Sequence[Column], empty: str = "") -> None:
    """Print a table, or `empty` if there are no rows."""
    if rows:
        output.show(rows, columns, as_json=False, empty="")
    elif empty:
        click.echo(empty)


def problems(review: Mapping[str, Any]) -> None:
    """Print errors and warnings on stderr."""
    for each in review["problems"]:
        kind = "error" if each["code"].startswith("E") else "warning"
        click.echo(f"{kind} {each['code']}: {output.printable(each['message'])}", err=True)


def return_times(review: Mapping[str, Any]) -> None:
    columns = [
        Column("OWNER", lambda row: row["consumer"]),
        Column("BACK WITHIN", lambda row: f"{row['seconds']:g}s", right=True),
        Column("SECONDS", lambda row: row["detail"]),
    ]
    table(review["return_times"], columns)


def changes(rows: Sequence[Row]) -> None:
    """Print one line per changed value, marked +, - or ~."""
    for row in rows:
        before, after = shortened(row["before"], 200), shortened(row["after"], 200)
        sign = "~" if before and after else "+" if after else "-"
        value = f"{before} -> {after}" if before and after else before or after
        detail = f".{row['key']}: {value}" if row["key"] else ""
        click.echo(output.printable(f"{sign} {row['where']}{detail}"))
    if not rows:
        click.echo("no changes")


def dry_run(review: Mapping[str, Any]) -> None:
    changes(review["changes"])
    columns = [
        Column("GROUP", lambda row: row["group"]),
        Column("CONSUMER", lambda row: row["consumer"]),
        unit_column("used"),
        Column("TARGET NOW", lambda row: units(row["before"]), right=True),
        Column("NEW TARGET", lambda row: units(row["after"]), right=True),
    ]
    click.echo()
    table(review["targets"], columns, "no target would change")
    columns = [
        Column("TASK", lambda row: row["task_id"]),
        Column("ROLE", lambda row: row["role"]),
        Column("FRAMEWORK", lambda row: row["framework_id"]),
        Column("AGENT", lambda row: row["hostname"]),
        Column("GRACE", lambda row: f"{row['grace_seconds']:g}s", right=True),
        Column("REASON", lambda row: row["reason"]),
    ]
    click.echo()
    if count := len(review["victims"]):
        click.echo(
            f"{count} {'task' if count == 1 else 'tasks'} would be reclaimed at the current demand:"
        )
    table(review["victims"], columns, "no task would be reclaimed at the current demand")


def heading(status: Mapping[str, Any]) -> str:
    """Describe the plan and interval in force."""
    text = f"plan {status['name']!r} version {status['version']}"
    if status["interval"]:
        text += f", interval {status['interval']!r}"
    if "until" in status:
        until = datetime.fromtimestamp(status["until"], ZoneInfo(status["timezone"]))
        text += f", next switch {until:%a %H:%M} {status['timezone']}"
    return text


def tree(status: Mapping[str, Any]) -> None:
    """Print the consumers of each group."""
    click.echo(heading(status))
    columns = [
        Column("CONSUMER", lambda row: row["path"], narrow=_indented),
        Column("RANK", lambda row: str(row.get("rank", "")), right=True),
        Column("RATIO", lambda row: f"{row['share_ratio']:g}" if "rank" in row else "", right=True),
        *map(unit_column, ("owned", "used", "own", "share", "borrow", "lent", "target")),
        Column("WANT", want, right=True),
        unit_column("limit"),
    ]
    for group in status["groups"]:
        size = units(group["capacity"]) + (" slots" if "slots" in group["capacity"] else "")
        click.echo(f"\ngroup {group['name']}: {size}, agents: {group['agents']}")
        if group["owner"]:
            more = group["agents"] - len(group["hosts"])
            hosts = ", ".join(group["hosts"]) + (f" and {more} more" if more else "")
            click.echo(output.printable(f"hosts owned by {group['owner']}: {hosts}"))
        table([*group["consumers"], *_sums(group)], columns)


def _sums(group: Mapping[str, Any]) -> list[Row]:
    """Return the Total and Balance rows of a group, if the caller may see them."""
    if "total" not in group:
        return []
    total = {key: each for key, each in group["total"].items() if key != "rank"}
    balance = {**dict.fromkeys(total), "path": "Balance", "owned": group["balance"]}
    return [{**total, "path": "Total"}, balance]


def want(row: Row) -> str:
    return "max" if row["wants_all"] else units(row["want"]) if row["want"] else ""


def explanation(group: str, row: Row) -> str:
    """Describe one consumer in one group."""
    text = (
        f"{row['path']} in group {group}: owns {units(row['owned'])}, uses {units(row['used'])}, "
        f"target {units(row['target'])}, wants {want(row)}"
    )
    if not row["leaf"]:
        return text
    idle = "it wants no more" if row["framework_ids"] else "it has no framework"
    return f"{text}\n  {output.printable(row['reason'] or idle)}"


def _indented(row: Row) -> str:
    path: str = row["path"]
    return "  " * path.count("/") + path.rpartition("/")[2]
