"""The `mesos-py cp` command, which copies sandbox files through the master."""

from __future__ import annotations

import contextlib
import signal
import sys
from collections.abc import Generator
from typing import TYPE_CHECKING

import click

from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.cli import completers
from mesos_py.cli.copying.extractor import Extractor
from mesos_py.cli.copying.operands import parse_source, target_of
from mesos_py.cli.options import with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, Refused
from mesos_py.model.sandbox_archive import PREFIX, Kind, Record, decode

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task


@click.command(short_help=SUMMARIES["cp"])
@click.argument("remote", metavar="TASK:PATH", shell_complete=completers.tasks)
@click.argument("dest", type=click.Path(readable=False, allow_dash=True))
@click.option("-q", "--quiet", is_flag=True, help="Do not show progress.")
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Framework of the task, if TASK is ambiguous.",
    shell_complete=completers.frameworks,
)
@with_master
def command(
    client: OperatorClient, *, remote: str, dest: str, quiet: bool, framework: str | None
) -> int:
    """Copy a file or folder from the sandbox of TASK (a number, name or ID) to DEST.

    \b
    Examples:
      mesos-py cp train:model.pt .  # one file
      mesos-py cp 41_7:score.txt -  # from index 7 of submission 41
      mesos-py cp train:. results   # the whole sandbox

    The task may have ended. If DEST is a folder, the copy is made inside it, and - writes a file to
    stdout. To send files to a task, use `mesos-py run --upload`.

    Exits with 5 if anything was left out, such as a FIFO or a link that leads out of the copy.
    """
    from mesos_py.base.signals import ENDING
    from mesos_py.cli import instances

    source, code = parse_source(remote, dest), Exit.OK
    task = instances.task_to_read(client, source.task, framework)

    def warn(path: str, reason: str) -> None:
        nonlocal code
        code = Exit.INCOMPLETE
        # Write to sys.stderr, which the progress bar redirects so that messages appear above the
        # bar.
        sys.stderr.write(f"mesos-py cp: incomplete: {path!r}: {printable(reason)}\n")

    with contextlib.ExitStack() as stack:
        for number in ENDING:
            # Turn the signal into SystemExit, so that the temporary file is removed.
            if signal.getsignal(number) is signal.SIG_DFL:
                signal.signal(number, lambda got, _: sys.exit(of_signal(got)))
                stack.callback(signal.signal, number, signal.SIG_DFL)
        records = stack.enter_context(contextlib.closing(_records(client, task, source.path)))
        if sys.stderr.isatty() and not quiet and dest != "-":
            from mesos_py.cli.copying.progress import with_progress

            records = stack.enter_context(contextlib.closing(with_progress(records)))
        extractor = Extractor(records, warn)
        is_folder = extractor.root.kind is Kind.DIRECTORY
        if dest != "-":
            extractor.extract(*target_of(source, dest, is_folder=is_folder))
        elif is_folder:
            raise InvalidValue("PATH", source.path, "is a folder; only a file can go to stdout")
        else:
            extractor.write_content(sys.stdout.buffer, source.path)
    return code


def _records(client: OperatorClient, task: Task, path: str) -> Generator[Record]:
    from mesos_py.model.task_output import reuse_response_buffers

    reuse_response_buffers()
    ids = task.framework_id.value, task.task_id.value
    try:
        for part in client.read_log(*ids, PREFIX + path, resume=False):
            yield from decode(part.data)
    except InvalidValue as error:
        if PREFIX not in error.message:
            raise
        raise Refused(
            "the task's agent is too old for cp; upgrade it, or use `mesos-py logs --file PATH`"
        ) from None
