"""The `mesos-py signal` command."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, Refused, Unavailable
from mesos_py.model.work_names import TaskKey, Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

index_option: Final = click.option(
    "-i", "--index", type=click.IntRange(0), metavar="N", help="Only this instance of a job."
)


@click.command(short_help=SUMMARIES["signal"])
@click.argument("signal")
@click.argument("tasks", metavar="[TASK]...", nargs=-1, shell_complete=completers.live_tasks)
@index_option
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Search only this framework. Without TASK, all of its running tasks get the signal.",
    shell_complete=completers.frameworks,
)
@with_master
def command(
    client: OperatorClient,
    *,
    signal: str,
    tasks: tuple[str, ...],
    index: int | None,
    framework: str | None,
) -> int:
    """Send SIGNAL, such as HUP or SIGUSR1, to the program of each running task of TASK.

    \b
    Examples:
      mesos-py signal HUP web     # every instance of a service
      mesos-py signal USR1 sweep  # every running task of a sweep or gang
      mesos-py signal USR1 41_7   # one index

    TASK is a number, name or ID. The signal goes through shell scripts to the program that they
    run, but not to that program's children. A program gets HUP, USR1 and USR2 only if it handles
    them. Exits with 5 if only some of the tasks or runs could get the signal.
    """
    if not tasks and (framework is None or index is not None):
        raise click.UsageError("give a TASK, or --framework without --index")
    return signal_work(client, signal, tasks, index, framework)


def signal_work(
    client: OperatorClient,
    signal: str,
    texts: Sequence[str],
    index: int | None,
    framework: str | None = None,
) -> int:
    """Signal the running tasks of the named work, or of a whole framework. Return the exit code."""
    from mesos_py.cli import instances
    from mesos_py.model.stopping import signal_name

    name = signal_name("SIGNAL", signal)
    keys = _running_in(client, framework) if framework is not None and not texts else []
    idle: list[Conflict] = []
    for text in texts:
        found = instances.lookup(client, text, framework, live=True, needs_job=index is not None)
        keys += found.tasks
        for run in found.works:
            try:
                keys += _running_of(client, run, run.selection(index))
            except Conflict as error:
                idle.append(error)
    # A run that is still queued must not keep the signal from the others.
    for each in idle if keys else idle[:-1]:
        click.echo(f"warning: {printable(each.message)}", err=True)
    if not keys:
        raise idle[-1]
    code = _send(client, name, keys)
    return Exit.INCOMPLETE if idle else code


def _running_in(client: OperatorClient, framework: str) -> list[TaskKey]:
    from mesos_py.cli import find
    from mesos_py.model.task_states import TASK_KILLING, TASK_RUNNING

    tasks = client.tasks(find.framework(client, framework).id.value)
    if not (running := [each for each in tasks if each.state in (TASK_RUNNING, TASK_KILLING)]):
        raise Conflict(f"framework {framework!r} has no running task")
    return [TaskKey(each.framework_id.value, each.task_id.value) for each in running]


def _running_of(client: OperatorClient, run: Work, index: int | None) -> list[TaskKey]:
    from mesos_py.cli import instances

    tasks = instances.live_status(client, run, index)["tasks"]
    if not (wanted := [each for each in tasks if index in (None, each["index"])]):
        which = "" if index is None else f" with index {index}"
        raise Conflict(f"job {run.job!r} has no running instance{which}")
    return [TaskKey(each["framework_id"], each["task_id"]) for each in wanted]


def _send(client: OperatorClient, name: str, tasks: Iterable[TaskKey]) -> int:
    """Signal tasks, and return the exit code. If all fail, raises the last error."""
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
