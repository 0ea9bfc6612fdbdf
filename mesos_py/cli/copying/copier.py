"""Copy from the sandboxes of one task or of many, for `cp` and `run --output`."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.base.signals import ENDING
from mesos_py.cli.copying.extractor import Extractor
from mesos_py.cli.copying.operands import Source, target_of
from mesos_py.cli.output import printable
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, Unavailable
from mesos_py.model.output_paths import NOT_WRITTEN, Selection
from mesos_py.model.sandbox_archive import OUTPUTS, PREFIX, Kind, Record, decode
from mesos_py.model.task_output import FILES, reuse_response_buffers

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_MAX_REPEATS: Final = 20


class Origin(NamedTuple):
    """A task to copy from."""

    framework_id: str
    task_id: str
    agent_id: str


class Copier:
    """A series of copies, which reports anything that is missing on stderr.

    Attributes:
        code: The exit code so far.
    """

    def __init__(self, client: OperatorClient, program: str, *, quiet: bool) -> None:
        self._client, self._program = client, program
        self._shows_progress = sys.stderr.isatty() and not quiet
        self._reasons: Counter[str] = Counter()
        self.code = Exit.OK

    @property
    def has_all_written(self) -> bool:
        """Whether nothing is missing except outputs that the tasks never wrote."""
        return all(reason.startswith(NOT_WRITTEN) for reason in self._reasons)

    def finish(self) -> Exit:
        """Summarize the warnings that were too many to print, and return the exit code."""
        for reason, count in self._reasons.items():
            if (more := count - _MAX_REPEATS) > 0:
                sys.stderr.write(f"{self._program}: incomplete: {more} more: {printable(reason)}\n")
        return self.code

    def warn(self, path: str, reason: str) -> None:
        """Report that the copy at a local path is incomplete."""
        self.code = Exit.INCOMPLETE
        self._reasons[reason] += 1
        if self._reasons[reason] > _MAX_REPEATS:
            return
        # Write to sys.stderr, which the progress bar redirects so that messages appear above the
        # bar.
        sys.stderr.write(f"{self._program}: incomplete: {path!r}: {printable(reason)}\n")

    def copy(
        self,
        origin: Origin,
        source: Source,
        dest: str,
        *,
        only: Sequence[str] = (),
        is_optional: bool = False,
    ) -> None:
        """Copy from one task. Raises MesosPyError or OSError.

        If `only` has patterns, no other path is written, whatever the agent sends. With
        `is_optional`, the task need not have written its outputs.
        """

        def warn(path: str, reason: str) -> None:
            if not (is_optional and reason.startswith(NOT_WRITTEN)):
                self.warn(path, reason)

        with contextlib.ExitStack() as stack:
            for number in ENDING:
                # Turn the signal into SystemExit, so that the temporary file is removed.
                if signal.getsignal(number) is signal.SIG_DFL:
                    signal.signal(number, lambda got, _: sys.exit(of_signal(got)))
                    stack.callback(signal.signal, number, signal.SIG_DFL)
            records = stack.enter_context(contextlib.closing(self._records(origin, source)))
            if self._shows_progress and dest != "-":
                from mesos_py.cli.copying.progress import with_progress

                records = stack.enter_context(contextlib.closing(with_progress(records)))
            extractor = Extractor(selected(records, only, warn) if only else records, warn)
            is_folder = extractor.root.kind is Kind.DIRECTORY
            if dest != "-":
                extractor.extract(*target_of(source, dest, is_folder=is_folder))
            elif is_folder:
                raise InvalidValue("PATH", source.path, "is a folder; only a file can go to stdout")
            else:
                extractor.write_content(sys.stdout.buffer, source.path)

    def copy_each(
        self, origins: Mapping[int, Origin], source: Source, dest: str, *, is_gang: bool
    ) -> None:
        """Copy from each task to DEST/INDEX, and continue after a task that cannot be read."""
        target_of(source, dest, is_folder=True)
        lost: dict[str, str] = {}
        for index, origin in sorted(origins.items()):
            folder = Path(dest, str(index))
            problem = "is a link" if folder.is_symlink() else lost.get(origin.agent_id, "")
            try:
                if not problem:
                    folder.mkdir(parents=True, exist_ok=True)
                    # Usually only the leader of a gang writes results.
                    self.copy(origin, source, str(folder), is_optional=is_gang and index > 0)
            except Forbidden:
                raise
            except (MesosPyError, OSError) as error:
                problem = str(error)
                if isinstance(error, Unavailable):
                    lost[origin.agent_id] = problem
            if problem:
                self.warn(str(folder), problem)
                with contextlib.suppress(OSError):
                    folder.rmdir()

    def _records(self, origin: Origin, source: Source) -> Generator[Record]:
        reuse_response_buffers()
        path = OUTPUTS if source.is_outputs else PREFIX + source.path
        for part in self._client.read_log(*origin[:2], path, resume=False):
            yield from decode(part.data)


def selected(
    records: Iterator[Record], patterns: Sequence[str], warn: Callable[[str, str], None]
) -> Iterator[Record]:
    """Yield a folder's archive, without the logs and what `patterns` do not select."""
    # For each open file or folder, its selection and whether it is wanted.
    levels: list[tuple[Selection, bool]] = []
    for record in records:
        selection, is_wanted = levels[-1] if levels else (Selection(patterns), True)
        if levels and record.kind in (Kind.FILE, Kind.DIRECTORY, Kind.LINK):
            selection = selection.below(name := os.fsdecode(record.name))
            if len(levels) == 1 and name in FILES:
                is_wanted = False
            elif is_wanted and not selection.includes(is_folder=record.kind is Kind.DIRECTORY):
                is_wanted = False
                warn(name, "an output links to this path; declare it with --output too")
        if record.kind in (Kind.FILE, Kind.DIRECTORY):
            levels.append((selection, is_wanted))
        elif record.kind in (Kind.END, Kind.ABORT):
            del levels[-1:]
        if is_wanted:
            yield record
