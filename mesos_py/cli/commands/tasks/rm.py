"""The `mesos-py rm` command, which deletes the results of ended work."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, Forbidden, MesosPyError, NotFound

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task


@click.command(short_help=SUMMARIES["rm"])
@click.argument("names", metavar="RUN...", nargs=-1, required=True, shell_complete=completers.tasks)
@with_master
def command(client: OperatorClient, *, names: tuple[str, ...]) -> int:
    """Delete the results and logs of each ended RUN (a number, name or task ID) from the agents.

    \b
    Examples:
      mesos-py rm 41 42  # all attempts of two submissions
      mesos-py rm 43_7   # one index

    This cannot be undone. The runs stay in the listings.

    Exits with 5 if some files remain, as on an agent that is out of contact.
    """
    # Look up all names first, so that a mistyped one fails before anything is deleted.
    found = {name: _tasks_of(client, name) for name in names}
    code = Exit.OK
    for name, tasks in found.items():
        count = 0
        problems: dict[str, str] = {}
        for task in (each for each in tasks if each.agent_id.value not in problems):
            try:
                count += client.remove_sandbox(task.framework_id.value, task.task_id.value)
            except NotFound:
                pass  # The task never started.
            except Forbidden:
                raise
            except MesosPyError as error:
                problems[task.agent_id.value], code = error.message, Exit.INCOMPLETE
        for text in problems.values():
            click.echo(printable(f"mesos-py rm: incomplete: {name}: {text}"), err=True)
        click.echo(printable(f"{name}: removed {count} sandbox{'es' * (count != 1)}"))
    return code


def _tasks_of(client: OperatorClient, text: str) -> list[Task]:
    """Return all attempts of the ended work that `text` names. Raises MesosPyError."""
    from mesos_py.cli import instances, work
    from mesos_py.cli.copying.sweeps import search
    from mesos_py.model.task_states import is_terminal

    found = instances.lookup(client, text, None, live=False)
    if found.works and (run := work.only(found.works, text)).match != "task":
        if run.is_active:
            raise Conflict(f"{text!r} has not ended, and may still need its outputs")
        return search(client, run.task_prefix + ("" if run.only is None else f"{run.only}."))
    if not is_terminal((task := instances.only_task(client, found, text)).state):
        raise Conflict(f"{text!r} has not ended")
    return [task]
