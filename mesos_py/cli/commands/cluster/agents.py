"""The `mesos-py agents` command."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import output
from mesos_py.cli.names import short_ids
from mesos_py.cli.options import json_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["agents"])
@click.option("--all", "with_gone", is_flag=True, help="Include agents that are marked gone.")
@json_option
@with_master
def command(client: OperatorClient, *, with_gone: bool, as_json: bool) -> None:
    """List agents and their resources.

    \b
    Examples:
      mesos-py agents               # a table
      mesos-py agents --all --json  # for a script

    CPUS and MEM (in MB) show allocated/total. --json adds offered and free resources. On a secure
    cluster, POLICY is the version of the security policy that the agent enforces. VERSION appears
    while the agents run different releases. Device resources, such as GPUS, show assigned/total.
    IMAGES lists the image runtimes, if any agent has one.
    Missing or withheld devices, the problems of unhealthy agents, and the work that drains wait for
    follow the table.
    """
    from mesos_py.cli import drain_text, rows
    from mesos_py.model.task_devices import describe_problem

    agents = client.agents()
    listed = [rows.agent_row(each) for each in agents]
    listed = [row for row in listed if with_gone or row["state"] != "gone"]
    output.show(listed, columns(listed, time.time()), as_json=as_json, empty="no agents")
    for row in () if as_json else listed:
        unusable = (each for each in row["devices"] if each["problem"])
        missing = [
            describe_problem(d["name"], d["index"], d["cause"], d["problem"]) for d in unusable
        ]
        for problem in (*row["problems"].values(), *missing):
            click.echo(output.printable(f"{agent_name(row['hostname'])}: {problem}"), err=True)
    progress = drain_text.Progress(client)
    for agent in () if as_json else filter(drain_text.is_waiting, agents):
        host = agent_name(agent.agent_info.hostname)
        text = f"{host}: the drain waits for {progress.describe(agent)}"
        click.echo(output.printable(text), err=True)


def columns(listed: Sequence[Row], now: float) -> list[Column]:
    """Return the columns of the agent table, with ages relative to `now`."""
    ids = short_ids([row["id"] for row in listed])
    has_policies = any(row.get("policy") for row in listed)
    kinds = sorted({each["resource"] for row in listed for each in row.get("devices", ())})
    has_images = any(row.get("image_runtimes") for row in listed)
    mixed = len({row["version"] for row in listed if row["version"]}) > 1
    return [
        Column("ID", lambda row: row["id"], lambda row: ids[row["id"]]),
        Column("HOST", lambda row: agent_name(row["hostname"])),
        Column("STATE", state),
        Column("TASKS", lambda row: str(row["tasks"]), right=True),
        Column("CPUS", lambda row: _format_usage(row, "cpus"), right=True),
        Column("MEM", lambda row: _format_usage(row, "mem"), right=True),
        *(Column(name.upper(), partial(_format_devices, name), right=True) for name in kinds),
        *([Column("POLICY", policy)] if has_policies else []),
        *([Column("VERSION", lambda row: row["version"] or "-")] if mixed else []),
        *([Column("IMAGES", _image_runtimes)] if has_images else []),
        Column("ATTRIBUTES", lambda row: output.amounts(row["attributes"]), loose=True),
        Column("AGE", lambda row: output.age(row["registered"], now), right=True),
    ]


def _image_runtimes(row: Row) -> str:
    names = row["image_runtimes"]
    return "unknown" if names is None else ",".join(names) or "none"


def state(row: Row) -> str:
    """Format an agent's connection state together with the reasons that it takes no tasks."""
    service = row["drain"] or ("deactivated" if row["deactivated"] else "")
    service = ", ".join(filter(None, (service, "unhealthy" if row.get("problems") else "")))
    if not service or row["state"] == "gone":
        return str(row["state"])
    return service if row["state"] == "connected" else f"{row['state']}, {service}"


def policy(row: Row) -> str:
    """Format the version of an agent's security policy, and whether it needs attention."""
    found = row["policy"]
    if found is None:
        return output.NOTHING
    if found["version"] is None:
        return "none"
    name = str(found["version"] or "files")
    if not found["current"]:
        return f"{name} (outdated)" if found["version"] else "files (differ)"
    return f"{name} (problem)" if found["problem"] else name


def _format_devices(name: str, row: Row) -> str:
    devices = [each for each in row["devices"] if each["resource"] == name]
    if not devices:
        return _format_usage(row, name)
    text = f"{sum(each['assigned'] for each in devices)}/{len(devices)}"
    states = Counter(
        "missing" if d["cause"] == "missing" else "withheld" for d in devices if d["problem"]
    )
    return text + "".join(f" ({count} {state})" for state, count in states.items())


def _format_usage(row: Row, name: str) -> str:
    used = row["allocated"].get(name, 0.0)
    return f"{output.amount(used)}/{output.amount(row['total'].get(name, 0.0))}"
