"""The `mesos-py cp` command, which copies sandbox files through the master."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.copying.operands import parse_source
from mesos_py.cli.options import with_master
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task


@click.command(short_help=SUMMARIES["cp"])
@click.argument("remote", metavar="TASK[:PATH]", shell_complete=completers.tasks)
@click.argument("dest", type=click.Path(readable=False, allow_dash=True))
@click.option("-q", "--quiet", is_flag=True, help="Do not show progress.")
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Search only this framework, in which TASK may be a part of an ID.",
    shell_complete=completers.frameworks,
)
@with_master
def command(
    client: OperatorClient, *, remote: str, dest: str, quiet: bool, framework: str | None
) -> int:
    """Copy files from the sandbox of TASK (a number, name or ID) to DEST.

    \b
    Examples:
      mesos-py cp train:model.pt .  # one file
      mesos-py cp 41_7:score.txt -  # from index 7 of submission 41
      mesos-py cp train:. results   # the whole sandbox
      mesos-py cp 41 results        # the declared outputs and the logs

    If DEST is a folder, the copy is made inside it, and - writes a file to stdout. Work with
    several indices is copied to DEST/0, DEST/1 and so on, and listed in DEST/indices.csv. A run's
    record goes to DEST/mesos-py-record.json. To send files to a task, use `mesos-py run --upload`.

    A local file with other content is kept as NAME.~1~, unless DEST names that file. A folder with
    another run's results is refused. Repeat the command to bring a folder up to date.

    Exits with 5 if anything was left out, such as a FIFO or a link that leads out of the copy, if a
    folder comes from a run that has not ended, or if an index has not succeeded.
    """
    from mesos_py.cli import instances
    from mesos_py.cli.copying import endings, records, sweeps
    from mesos_py.cli.copying.copier import Copier, Origin
    from mesos_py.model.result_tasks import why_not_succeeded
    from mesos_py.model.task_states import is_terminal

    def origin_of(task: Task) -> Origin:
        return Origin(task.framework_id.value, task.task_id.value, task.agent_id.value)

    def report(path: str, reason: str) -> None:
        if reason:
            copier.warn(path, reason)

    source, copier = parse_source(remote, dest), Copier(client, "mesos-py cp", quiet=quiet)
    resolved = instances.lookup(client, source.task, framework, live=False)
    found = sweeps.select(client, resolved, source.task, framework)
    run = resolved.works[0] if resolved.works else None
    # Ask before copying, because a run that ends during the copy may still change its files.
    if not isinstance(found, sweeps.Sweep):
        unended = endings.why_not_ended(client, run, found)
        is_folder = copier.copy(origin_of(found), source, dest)
        if source.is_outputs:
            records.write_for(client, copier, dest, run)
            report(dest, why_not_succeeded(found) or unended)
        elif is_folder or is_terminal(found.state):
            # In contrast, one file of a running task is a request for its present content.
            report(dest, unended)
        return copier.finish()
    if dest == "-":
        raise sweeps.too_many(found, source.task)
    unended = endings.why_not_ended(client, run, found.tasks[min(found.tasks)])
    origins = {index: origin_of(task) for index, task in found.tasks.items()}
    copier.copy_each(origins, source, dest, is_gang=found.is_gang)
    records.write_for(client, copier, dest, run)
    for index in range(found.size):
        # The other members of a gang may be stopped when its leader succeeds.
        if not (found.is_gang and index and index in found.tasks):
            report(str(Path(dest, str(index))), why_not_succeeded(found.tasks.get(index)))
    if not copier.code:
        report(dest, unended)
    return copier.finish()
