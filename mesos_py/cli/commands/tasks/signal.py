"""The `mesos-py signal` command."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, Refused, Unavailable

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["signal"])
@click.argument("signal")
@click.argument("tasks", metavar="[TASK]...", nargs=-1, shell_complete=completers.live_tasks)
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Framework of the tasks, such as the name of a `run`. Without TASK, all of its running "
    "tasks get the signal.",
    shell_complete=completers.frameworks,
)
@with_master
def command(
    client: OperatorClient, *, signal: str, tasks: tuple[str, ...], framework: str | None
) -> int:
    """Send SIGNAL, such as HUP or SIGUSR1, to the program of each TASK.

    \b
    Examples:
      mesos-py signal HUP web                 # one task
      mesos-py signal USR1 --framework train  # every task of a `run`

    TASK is a number, name or ID. The signal goes through shell scripts to the program that they
    run, but not to that program's children. A program gets HUP, USR1 and USR2 only if it handles
    them. Exits with 5 if only some of the tasks could get the signal.
    """
    from mesos_py.cli import find, instances
    from mesos_py.model.stopping import signal_name
    from mesos_py.model.task_states import TASK_KILLING, TASK_RUNNING

    name = signal_name("SIGNAL", signal)
    if tasks:
        found = [instances.task_to_change(client, each, framework) for each in tasks]
    elif framework is None:
        raise click.UsageError("give a TASK or --framework")
    else:
        listed = client.tasks(find.framework(client, framework).id.value)
        found = [each for each in listed if each.state in (TASK_RUNNING, TASK_KILLING)]
        if not found:
            raise Conflict(f"framework {framework!r} has no running task")
    return send(client, name, ((each.framework_id.value, each.task_id.value) for each in found))


def send(client: OperatorClient, name: str, tasks: Iterable[tuple[str, str]]) -> int:
    """Signal tasks, given by framework and task ID, and return the exit code.

    If signalling fails for every task, raises the last error.
    """
    from mesos_py.model.stopping import NOTICE_SIGNALS

    # The agent does not report whether it has dropped the signal.
    caveat = " (dropped unless its program handles it)" if name in NOTICE_SIGNALS else ""
    wanted, failures = list(dict.fromkeys(tasks)), 0
    for framework_id, task_id in wanted:
        try:
            client.signal_task(framework_id, task_id, name)
        except (Conflict, Refused, Unavailable) as error:
            if (failures := failures + 1) == len(wanted):
                raise
            click.echo(f"warning: {printable(error.message)}", err=True)
        else:
            click.echo(f"sent {name} to task {printable(task_id)}{caveat}")
    return Exit.INCOMPLETE if failures else Exit.OK
