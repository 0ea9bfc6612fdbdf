"""Print the queue's answers."""

from __future__ import annotations

import json
import time
from typing import Any

import click

from mesos_py.cli.output import Column, Row, age, printable, show


def show_status(status: dict[str, Any], *, as_json: bool) -> None:
    """Print the scheduler's state and its jobs."""
    if as_json:
        _show_json(status)
        return
    agents = f"{status['agents']} agents"
    if status["policy"] == "network":
        agents += f" ({status['agents_measured']} report their traffic)"
    parts = (
        f"policy {status['policy']}",
        agents if status["connected"] else "not connected to a master",
        f"incremental solver {status['kernel']}",
        f"last round {status['round_seconds'] * 1000:.0f} ms",
        f"{status['preemptions']} preempted, {status['migrations']} migrated",
    )
    click.echo("; ".join(parts))
    if status["error"]:
        click.echo(f"the last round failed: {printable(status['error'])}")
    counts = "priority", "waiting", "running", "finished", "failed", "killed", "exit_code"
    columns = [
        *(_column(key) for key in ("job", "state")),
        *(_column(key, right=True) for key in counts),
        Column("AGE", lambda row: age(row["submitted"], time.time()), right=True),
    ]
    show(status["jobs"], columns, as_json=False, empty="no jobs")


def show_job(job: dict[str, Any], *, as_json: bool) -> None:
    """Print the tasks of a job."""
    if as_json:
        _show_json(job)
        return
    click.echo(f"{job['job']}: {job['state']}")
    columns = [
        *(_column(key) for key in ("task_id", "state", "host")),
        _column("exit_code", right=True),
        Column("NOTE", lambda row: row["note"], loose=True),
    ]
    show(job["tasks"], columns, as_json=False, empty="")


def show_explanation(found: dict[str, Any], *, as_json: bool) -> None:
    """Print the reasons for a task's state, and its current options."""
    if as_json:
        _show_json(found)
        return
    click.echo(f"{found['task']}: {found['state']}")
    for line in found["reasons"] + [f"last event: {found['note']}"] * bool(found["note"]):
        click.echo(f"  {printable(line)}")
    if found["options"]:
        click.echo()
        columns = [
            Column("ARC TO", lambda row: row["to"]),
            *(_column(key, right=True) for key in ("arc_cost", "free_slots")),
            Column("CHEAPEST SLOT NOW", _slot),
        ]
        show(found["options"], columns, as_json=False, empty="")


def _slot(option: Row) -> str:
    if option["slot_cost"] is None:
        return "none"
    how = " by preemption" if option["preempts"] else ""
    return f"{option['slot_cost']} on {option['best_host']}{how}"


def _column(key: str, *, right: bool = False) -> Column:
    title = key.upper().replace("_", " ")
    return Column(title, lambda row: "" if row.get(key) is None else str(row[key]), right=right)


def _show_json(content: dict[str, Any]) -> None:
    click.echo(json.dumps(content, indent=2, ensure_ascii=False))
