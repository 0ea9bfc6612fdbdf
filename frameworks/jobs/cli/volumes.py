"""Text output of `mesos-py job volumes` and `mesos-py job forget-volume`."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.cli import display
from frameworks.jobs.protocol import Json
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import output
from mesos_py.cli.output import Column

_COLUMNS: Final = (
    Column("ID", lambda row: row["id"]),
    Column("ROLE", lambda row: row["role"]),
    Column("AGENT", lambda row: agent_name(row["host"])),
    Column("MB", lambda row: output.amount(row["size_mb"]) if row["size_mb"] else "-", right=True),
    Column("JOB", lambda row: row["job"] + " (deleted)" * row["job_deleted"]),
)


def show_list(reply: Json) -> None:
    """Print the recorded volumes."""
    if reply["volumes"]:
        has_named = any(each["named_volumes"] for each in reply["volumes"])
        named = Column("NAMED-VOLUMES", lambda row: ",".join(row["named_volumes"]))
        output.show_table(reply["volumes"], [*_COLUMNS, *[named] * has_named])
    else:
        display.say("no job has used a volume")


def show_forgotten(reply: Json) -> None:
    """Print which volumes the job scheduler has forgotten."""
    for each in reply["volumes"]:
        host = agent_name(each["host"])
        display.echo(f"forgot that volume {each['id']} is on {host}; no data was erased")
