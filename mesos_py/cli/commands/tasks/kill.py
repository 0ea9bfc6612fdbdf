"""The `mesos-py kill` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import DURATION, with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["kill"])
@click.argument("task", shell_complete=completers.live_tasks)
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Framework of the task, if TASK is ambiguous.",
    shell_complete=completers.frameworks,
)
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Time between the stop signal and SIGKILL. For a task that is already stopping, the most "
    "time that it has left.  [default: the task's grace period, or the agent's]",
)
@with_master
def command(
    client: OperatorClient, *, task: str, framework: str | None, grace_s: float | None
) -> None:
    """Kill TASK (a number, name or ID).

    \b
    Examples:
      mesos-py kill train             # with the task's own grace period
      mesos-py kill --grace 0s train  # at once

    Returns once the master accepts the request. Use `mesos-py logs -f TASK` to wait for the task to
    exit.
    """
    from mesos_py.cli import instances
    from mesos_py.model.task_states import is_terminal, short_name

    found = instances.task_to_change(client, task, framework)
    name = found.task_id.value
    if is_terminal(found.state):
        raise Conflict(f"task {name!r} has already terminated: {short_name(found.state)}")
    client.kill_task(found.framework_id.value, name, grace_s=grace_s)
    click.echo(f"killing task {name}")
