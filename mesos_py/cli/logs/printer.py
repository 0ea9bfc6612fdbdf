"""Print the files of tasks, and report on stderr what is missing."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli.logs.ranges import end_of, parts_before, range_of_last_lines
from mesos_py.cli.output import printable
from mesos_py.errors import MasterUnreachable, MesosPyError, NotFound, Unavailable
from mesos_py.model.task_output import ALTERED, CUT_OFF, UNWRITTEN, describe_gap
from mesos_py.model.work_names import TaskKey
from mesos_py.output.copies import Gap
from mesos_py.output.lines import Prefixed
from mesos_py.output.sink import write_all

if TYPE_CHECKING:
    from mesos_py.operator import LogPart, OperatorClient


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options of `mesos-py logs`."""

    master: str | None = None
    timeout_s: float = 10.0
    index: int | None = None
    run: int | None = None
    earlier: bool = False
    follow: bool = False
    from_stdout: bool = False
    from_stderr: bool = False
    path: str | None = None
    lines: int | None = None
    size: int | None = None
    prefix: bool | None = None


class Log(NamedTuple):
    """A file of a task, the function that prints it, and the prefix of its lines, if any."""

    task: TaskKey
    file: str
    sink: Callable[[bytes], object]
    title: str | None


class Writer:
    """A printer of one file's data, which passes its gaps to `report`."""

    def __init__(self, log: Log, report: Callable[[str], None]) -> None:
        self._log, self._report = log, report
        self.lines = Prefixed(f"{log.title} | ".encode())

    def write(self, data: bytes | Gap) -> None:
        log = self._log
        if isinstance(data, Gap):
            self._report(f"{log.task.task_id}: {log.file} is incomplete: {data.reason}")
        else:
            log.sink(data if log.title is None else self.lines.lines(data))

    def show_progress(self) -> None:
        """Print the present state of an unfinished progress bar, if it is new."""
        if self.lines.has_progress:
            self._log.sink(self.lines.progress())


class Printer:
    """A printer of the files and ranges that the options select.

    Attributes:
        code: The exit code so far.
        is_strict: Whether a file that cannot be read is an error. This suits a single task. Among
            several tasks, it must not hide the output of the others.
    """

    def __init__(self, options: Options) -> None:
        self._options = options
        self._reported: set[str] = set()
        self.sinks = {"stdout": _write, "stderr": _write_error}
        if options.path is not None:
            self.sinks = {options.path: _write}
        elif options.from_stdout != options.from_stderr:
            self.sinks = {"stderr" if options.from_stderr else "stdout": _write}
        self.code = Exit.OK
        self.is_strict = False

    def logs_of(self, task: TaskKey, title: str | None) -> list[Log]:
        """Return the files to print of a task."""
        return [Log(task, file, sink, title) for file, sink in self.sinks.items()]

    def report(self, text: str) -> None:
        """Say that output is missing."""
        self.code = Exit.INCOMPLETE
        # Report each message once, because stdout and stderr usually fail for the same reason.
        if text not in self._reported:
            self._reported.add(text)
            say(text)

    def range_of(self, client: OperatorClient, log: Log) -> tuple[int, int | None]:
        """Return the offsets between which --tail or --bytes selects a file's present content."""
        # Ignore errors here, because reading the output afterwards reports them.
        with contextlib.suppress(NotFound, Unavailable):
            if self._options.lines is not None:
                return range_of_last_lines(client, log.task, log.file, self._options.lines)
            if self._options.size is not None:
                end = end_of(client, log.task, log.file)
                return max(0, end - self._options.size), end
        return 0, None

    def copy(self, client: OperatorClient, log: Log) -> None:
        """Print what a file holds now."""
        offset, end = self.range_of(client, log)
        with self.writer(log) as writer:
            parts = client.read_log(*log.task, log.file, offset=offset)
            write_parts(writer.write, offset, parts_before(end, parts))

    @contextlib.contextmanager
    def writer(self, log: Log) -> Iterator[Writer]:
        """Yield the writer of a file's data.

        If the `with` block fails to read the file, report the error and continue, unless the
        printer is strict or the master is unreachable. A log that lacks its end is only reported.
        """
        writer = Writer(log, self.report)
        try:
            yield writer
        except MesosPyError as error:
            is_cut = error.message in (UNWRITTEN, ALTERED, CUT_OFF)
            if (self.is_strict and not is_cut) or isinstance(error, MasterUnreachable):
                raise
            self.report(f"incomplete: {log.task.task_id}: {error.message}")
        log.sink(writer.lines.end())


def write_parts(
    write: Callable[[bytes | Gap], None], offset: int, parts: Iterable[LogPart]
) -> None:
    """Write the parts of a file, which should begin at `offset`, and the gaps between them."""
    for part in parts:
        if part.offset != offset:
            write(Gap(describe_gap(offset, part.offset)))
        offset = part.offset + len(part.data)
        write(part.data)


def say(text: str) -> None:
    """Print a message on stderr."""
    click.echo(f"mesos-py logs: {printable(text)}", err=True)


def _write(data: bytes) -> None:
    write_all(sys.stdout.buffer, data)


def _write_error(data: bytes) -> None:
    write_all(sys.stderr.buffer, data)
