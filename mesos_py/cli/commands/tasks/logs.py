"""The `mesos-py logs` command, which reads task output through the master."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import completers
from mesos_py.cli.options import SIZE, with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue, NotFound, Unavailable
from mesos_py.model.task_output import describe_gap

if TYPE_CHECKING:
    from mesos_py.operator import LogPart, OperatorClient
    from mesos_py.v1.types_pb2 import Task

# Initial size of the window that --tail searches for line breaks. It grows as needed.
FIRST_LOOK_BYTES = 64 * 1024


@click.command(short_help=SUMMARIES["logs"])
@click.argument("task", shell_complete=completers.tasks)
@click.option("-f", "--follow", is_flag=True, help="Stream new output until the task exits.")
@click.option("--stderr", "from_stderr", is_flag=True, help="Show stderr instead of stdout.")
@click.option("--file", "path", metavar="NAME", help="Show this sandbox file instead of stdout.")
@click.option(
    "--tail", "lines", type=click.IntRange(min=0), metavar="N", help="Only the last N lines."
)
@click.option("--bytes", "size", type=SIZE, help="Only the last SIZE bytes.")
@click.option(
    "--framework",
    metavar="NAME|ID",
    help="Framework of the task, if TASK is ambiguous.",
    shell_complete=completers.frameworks,
)
@with_master
def command(
    client: OperatorClient,
    *,
    task: str,
    follow: bool,
    from_stderr: bool,
    path: str | None,
    lines: int | None,
    size: int | None,
    framework: str | None,
) -> int:
    """Print the output of TASK (a number, name or ID).

    \b
    Examples:
      mesos-py logs -f train                  # follow the output
      mesos-py logs --stderr --tail 20 train  # the latest errors

    Output of a terminated task is available until its agent removes the sandbox. If the id or
    name was used again after a task ended, the latest launch is shown. The bytes are written
    unchanged to stdout, even with --stderr.
    """
    from mesos_py.cli import instances

    if lines is not None and size is not None:
        raise InvalidValue("--tail", lines, "cannot be given together with --bytes")
    if from_stderr and path is not None:
        raise InvalidValue("--file", path, "cannot be given together with --stderr")
    found = instances.task_to_read(client, task, framework)
    name = path or ("stderr" if from_stderr else "stdout")
    offset, end = 0, None
    if lines is not None:
        offset, end = range_of_last_lines(client, found, name, lines)
    elif size is not None:
        offset = -size if size else end_of(client, found, name)
    complete = copy(client, found, name, offset=offset, follow=follow, end=None if follow else end)
    return Exit.OK if complete else Exit.INCOMPLETE


def copy(
    client: OperatorClient,
    task: Task,
    name: str,
    *,
    offset: int,
    follow: bool,
    end: int | None = None,
) -> bool:
    """Copy a sandbox file to stdout and report gaps on stderr. Return True if it was complete."""
    parts = _read(client, task, name, offset, follow=follow)
    out = sys.stdout.buffer
    complete = True
    for part in parts_before(end, parts):
        if offset >= 0 and part.offset != offset:
            complete = False
            gap = describe_gap(offset, part.offset)
            click.echo(f"mesos-py logs: {name} is incomplete: {gap}", err=True)
        offset = part.offset + len(part.data)
        out.write(part.data)
        out.flush()
    return complete


def _read(
    client: OperatorClient, task: Task, name: str, offset: int, *, follow: bool
) -> Iterator[LogPart]:
    """Yield a file's parts. With `follow`, continue after an outage of a job's agent."""
    from mesos_py.cli.outages import await_agent
    from mesos_py.model.task_states import TASK_UNREACHABLE

    if follow and task.state == TASK_UNREACHABLE:
        await_agent(client, task)
    ids = task.framework_id.value, task.task_id.value
    while True:
        try:
            for part in client.read_log(*ids, name, offset=offset, follow=follow):
                offset = part.offset + len(part.data)
                yield part
        except NotFound, Unavailable:
            if not (follow and await_agent(client, task)):
                raise
        else:
            return


def parts_before(end: int | None, parts: Iterable[LogPart]) -> Iterator[LogPart]:
    """Yield a file's parts up to the offset `end`, which omits what the task has written since."""
    for part in parts:
        if end is not None and part.offset + len(part.data) > end:
            yield part._replace(data=part.data[: max(0, end - part.offset)])
            return
        yield part


def end_of(client: OperatorClient, task: Task, name: str) -> int:
    """Return the current end offset of a sandbox file."""
    parts = list(
        client.read_log(task.framework_id.value, task.task_id.value, name, offset=-1, length=1)
    )
    return parts[-1].offset + len(parts[-1].data) if parts else 0


def offset_of_last_lines(client: OperatorClient, task: Task, name: str, lines: int) -> int:
    """Return the offset of a file's last `lines` lines, counting an unterminated final line."""
    return range_of_last_lines(client, task, name, lines)[0]


def range_of_last_lines(
    client: OperatorClient, task: Task, name: str, lines: int
) -> tuple[int, int]:
    """Return the offsets at which a file's last `lines` lines now start and end."""
    end = end_of(client, task, name)
    window_bytes = FIRST_LOOK_BYTES
    while True:
        start = max(0, end - window_bytes)
        ids = task.framework_id.value, task.task_id.value
        parts = list(client.read_log(*ids, name, offset=start, length=end - start or 1))
        # Rotation may have discarded the bytes at `start`.
        first = parts[0].offset if parts else start
        data = b"".join(part.data for part in parts)[: max(0, end - first)]
        begin = last_lines_begin(data, lines)
        if begin is not None:
            return first + begin, end
        if start == 0 or first > start:
            return 0, end
        window_bytes *= 4


def last_lines_begin(data: bytes, lines: int) -> int | None:
    """Return the offset of the last `lines` lines, or None if `data` has no earlier line."""
    at = len(data) - data.endswith(b"\n")
    if lines == 0:
        return len(data)
    for _ in range(lines):
        at = data.rfind(b"\n", 0, at)
        if at < 0:
            return None
    return at + 1
