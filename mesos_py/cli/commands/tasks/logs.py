"""The `mesos-py logs` command, which reads task output through the master."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base import plugins
from mesos_py.cli import completers
from mesos_py.cli.options import (
    SIZE,
    master_option,
    naming_the_default,
    open_master,
    timeout_option,
)
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.cli.logs.printer import Options
    from mesos_py.operator import OperatorClient

# mesos_py must not import frameworks, so the function that follows a job is loaded by name.
_ENTRY_POINTS: Final = {"logs": "frameworks.jobs.cli.logs:show"}


@click.command(
    cls=SectionedCommand,
    sections={
        "Output": "--follow --stdout --stderr --file --tail --bytes --no-prefix --prefix",
        "Tasks": "--index --run --all --framework",
    },
    short_help=SUMMARIES["logs"],
)
@click.argument("name", shell_complete=completers.tasks)
@click.option("-f", "--follow", is_flag=True, help="Stream until the work ends or is stopped.")
@click.option("--stdout", "from_stdout", is_flag=True, help="Show only stdout.")
@click.option("--stderr", "from_stderr", is_flag=True, help="Show only stderr, on stdout.")
@click.option("--file", "path", metavar="PATH", help="Show only this sandbox file of one task.")
@click.option(
    "--tail", "lines", type=click.IntRange(0), metavar="N", help="Only each stream's last N lines."
)
@click.option("--bytes", "size", type=SIZE, help="Only each stream's last SIZE bytes.")
@click.option(
    "--prefix/--no-prefix",
    default=None,
    help="Prefix each line with its instance.  [default: with several instances or tasks]",
)
@click.option("-i", "--index", type=click.IntRange(0), metavar="N", help="Only this instance.")
@click.option(
    "--run", type=click.IntRange(1), metavar="N", help="Run of a batch job.  [default: the latest]"
)
@click.option("-a", "--all", "earlier", is_flag=True, help="Include each instance's earlier tasks.")
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Search only this framework, in which NAME may be a part of a task's ID.",
    shell_complete=completers.frameworks,
)
@master_option
@timeout_option
def command(name: str, framework: str | None, **given: Any) -> int:
    """Print the output of a run, job or task, given by its number, NAME or ID.

    \b
    Examples:
      mesos-py logs -f 41                     # follow a run, also while it waits
      mesos-py logs --stderr --tail 20 train  # the latest errors
      mesos-py logs report --run 12 -i 3      # one instance of a job's earlier run

    Shows each instance's current or last task, with its stdout on stdout and its stderr on stderr.
    The output of an ended task is available until its agent removes the sandbox. Exits with code 5
    if some output is missing. `mesos-py job logs` is the same command.
    """
    from mesos_py.cli.logs.printer import Options

    options = Options(**given)
    if options.lines is not None and options.size is not None:
        raise InvalidValue("--tail", options.lines, "cannot be given together with --bytes")
    with (
        open_master(options.master, options.timeout_s) as client,
        naming_the_default(options.master),
    ):
        if options.path is not None:
            return _show_file(client, name, framework, options)
        return _show_streams(client, name, framework, options)


def _selects_in_job(options: Options) -> bool:
    return options.index is not None or options.run is not None or options.earlier


def _show_streams(
    client: OperatorClient, name: str, framework: str | None, options: Options
) -> int:
    from mesos_py.cli import instances, work
    from mesos_py.cli.logs import one_task
    from mesos_py.cli.main import import_own_package

    found = instances.lookup(
        client, name, framework, live=False, needs_job=_selects_in_job(options)
    )
    if found.tasks:
        return one_task.show(client, instances.only_task(client, found, name), options)
    import_own_package("frameworks")
    show_job = plugins.resolve("mesos_py.jobs", _ENTRY_POINTS, "logs")
    return int(show_job(client, work.only(found.works, name), options))


def _show_file(client: OperatorClient, name: str, framework: str | None, options: Options) -> int:
    from mesos_py.cli.copying import sweeps
    from mesos_py.cli.logs import one_task

    if options.from_stdout or options.from_stderr:
        stream = "--stderr" if options.from_stderr else "--stdout"
        raise InvalidValue("--file", options.path, f"cannot be given together with {stream}")
    if _selects_in_job(options):
        reason = "needs NUMBER_INDEX or a task's ID instead of --index, --run or --all"
        raise InvalidValue("--file", options.path, reason)
    found = sweeps.find(client, name, framework)
    if isinstance(found, sweeps.Sweep):
        raise sweeps.too_many(found, name)
    return one_task.show(client, found, options)
