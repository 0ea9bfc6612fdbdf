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

    The task may have ended. If DEST is a folder, the copy is made inside it, and - writes a file to
    stdout. Work with several indices is copied to DEST/0, DEST/1 and so on. To send files to a
    task, use `mesos-py run --upload`.

    Exits with 5 if anything was left out, such as a FIFO or a link that leads out of the copy, or
    if an index has not succeeded.
    """
    from mesos_py.cli.copying import sweeps
    from mesos_py.cli.copying.copier import Copier, Origin
    from mesos_py.model.task_states import TASK_FINISHED, is_preempted, short_name

    def origin_of(task: Task) -> Origin:
        return Origin(task.framework_id.value, task.task_id.value, task.agent_id.value)

    def check(task: Task | None, path: str) -> None:
        if task is None:
            copier.warn(path, "the index has not started, or its task is no longer known")
        elif any(map(is_preempted, task.statuses)):
            copier.warn(path, "the task has not succeeded; it was preempted")
        elif task.state != TASK_FINISHED:
            copier.warn(path, f"the task has not succeeded; its state is {short_name(task.state)}")

    source, copier = parse_source(remote, dest), Copier(client, "mesos-py cp", quiet=quiet)
    found = sweeps.find(client, source.task, framework)
    if not isinstance(found, sweeps.Sweep):
        copier.copy(origin_of(found), source, dest)
        if source.is_outputs:
            check(found, dest)
        return copier.finish()
    if dest == "-":
        raise sweeps.too_many(found, source.task)
    origins = {index: origin_of(task) for index, task in found.tasks.items()}
    copier.copy_each(origins, source, dest, is_gang=found.is_gang)
    for index in range(found.size):
        # The other members of a gang may be stopped when its leader succeeds.
        if not (found.is_gang and index and index in found.tasks):
            check(found.tasks.get(index), str(Path(dest, str(index))))
    return copier.finish()
