"""The `mesos-py run` command, which submits a command and follows its output."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from frameworks.jobs.cli.run import defaults, grid, here, projects, sizes, terminals
from frameworks.jobs.cli.run.command_line import RunCommand
from frameworks.jobs.cli.run.options import run_options
from mesos_py.cli.summaries import SUMMARIES


@click.command(
    cls=RunCommand,
    short_help=SUMMARIES["run"],
    context_settings={"allow_interspersed_args": False},
)
@run_options
@click.argument("command", nargs=-1, type=click.UNPROCESSED, callback=terminals.command_or_shell)
def command(master: str | None, **options: Any) -> int:
    """Run COMMAND on the cluster and stream its output.

    \b
    Examples:
      mesos-py run 'hostname; nproc'                 # a shell command
      mesos-py run -n 8 --mem 2GB -- uname -a        # eight instances
      mesos-py run --upload data ./job.sh            # a local script and its data
      mesos-py run --project -- python train.py      # a project and its packages
      mesos-py run --grid lr=0.1,0.01 ./fit.sh {lr}  # once for each value
      mesos-py run --detach --retry 3 ./train.sh     # in the background
      mesos-py run --image python:3.13 -- python -V  # in a container
      mesos-py run -it --cpus 2                      # an interactive shell

    Every run is a submission, which has a number and a place in `mesos-py queue`. Ctrl-C cancels
    the run and waits for its tasks to exit, and a second Ctrl-C skips the wait. If you close the
    terminal, the run continues, and `mesos-py logs -f NUMBER` follows it again.

    A single argument runs in a shell ('sleep 1 && date'); several are executed directly (-- date
    +%s). Each instance gets MESOS_PY_INSTANCE (0, 1, ...) and MESOS_PY_INSTANCES in its
    environment. The members of a gang also get MESOS_PY_PEERS and MESOS_PY_LEADER_HOST.

    The command starts in an empty sandbox on an agent. --upload copies local files there, as does
    a COMMAND that starts with ./ for its program, except with --image. With -it, COMMAND defaults
    to a shell. Otherwise, with --image, it defaults to the image's ENTRYPOINT and CMD.

    Exits with the command's exit code, or 128+N if signal N terminated it. With several instances,
    the lowest-numbered one that failed sets the code, or with --together the first to fail. Code 4
    means that a task never ran or was lost, 5 that input or output is missing, and 124 that
    --timeout or --time-limit expired.
    """
    from frameworks.jobs.cli.run import fields, submitting

    is_gang = fields.is_together(options) or options["gang"]
    options |= defaults.of_project(options, has_terminal=options["tty"], is_gang=is_gang)
    options |= grid.resolved(options) | here.resolved(options)
    terminals.check(options)
    options |= projects.resolved(options) | sizes.gpu_defaults(master, options)
    return submitting.run(master, options, _load_follow)


def _load_follow() -> Callable[..., int]:
    from frameworks.jobs.cli.run import attached

    return attached.follow
