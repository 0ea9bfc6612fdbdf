"""The `mesos-py kill` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import DURATION, dry_run_option, with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["kill"])
@click.argument("task", shell_complete=completers.live_tasks)
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Search only this framework, in which TASK may be a part of an ID.",
    shell_complete=completers.frameworks,
)
@click.option(
    "--grace",
    "grace_s",
    type=DURATION,
    help="Time between the stop signal and SIGKILL. For a task that is already stopping, the most "
    "time that it has left.  [default: the task's grace period, or the agent's]",
)
@dry_run_option
@with_master
def command(
    client: OperatorClient,
    *,
    task: str,
    framework: str | None,
    grace_s: float | None,
    dry_run: bool,
) -> None:
    """Kill one TASK (a number, name or ID).

    \b
    Examples:
      mesos-py kill train             # with the task's own grace period
      mesos-py kill --grace 0s train  # at once
      mesos-py kill 41_7              # index 7 of submission 41

    A service replaces the task, and an index of a run fails without a retry. To end work for good,
    use `mesos-py job cancel` or `mesos-py job stop`. A sweep or gang without an index, a name that
    several active runs share, and a run that has not started are refused.

    Returns once the master accepts the request. To wait for the task to exit, give the printed ID
    to `mesos-py logs -f`.
    """
    from mesos_py.cli import instances, work

    found = instances.lookup(client, task, framework, live=True)
    run = work.only(found.works, task) if found.works else None
    # Refuse even if only one index runs at the moment, so that timing cannot change the result.
    if run and run.number and run.is_active and run.only is None and run.instances > 1:
        one = (
            "its ID"
            if run.is_gang
            else f"an index from {run.number}_0 to {run.number}_{run.instances - 1}"
        )
        raise Conflict(
            f"{task!r} has {run.instances} tasks; end all with `mesos-py job cancel {run.number}`, "
            f"or kill one by {one}"
        )
    victim = instances.only_live_task(client, found, task)
    if dry_run:
        for line in client.check_kill(victim.framework_id.value, victim.task_id.value):
            click.echo(printable(line))
        return
    client.kill_task(victim.framework_id.value, victim.task_id.value, grace_s=grace_s)
    click.echo(f"killing task {victim.task_id.value}")
