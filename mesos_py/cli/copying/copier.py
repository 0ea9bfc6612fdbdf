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
from mesos_py.cli.copying import markers
from mesos_py.cli.copying.extractor import Extractor
from mesos_py.cli.copying.markers import Claim, Guard, Owner
from mesos_py.cli.copying.operands import Source, target_of
from mesos_py.cli.copying.placements import Keeping, Mirroring, install_keeping
from mesos_py.cli.output import printable
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, Refused, Unavailable
from mesos_py.model.copy_names import TEMPORARY_PREFIX
from mesos_py.model.output_paths import NOT_WRITTEN, Selection
from mesos_py.model.sandbox_archive import OUTPUTS, PREFIX, Kind, Record, decode
from mesos_py.model.task_output import FILES, UNWRITTEN, reuse_response_buffers

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_MAX_REPEATS: Final = 20


class Origin(NamedTuple):
    """A task to copy from."""

    framework_id: str
    task_id: str
    agent_id: str

    @property
    def owner(self) -> Owner:
        return Owner.of_task(self.framework_id, self.task_id)


class Copier:
    """A series of copies, which reports backups and anything that is missing on stderr.

    Attributes:
        code: The exit code so far.
        optional_outputs: The outputs without which a copy is complete, if they were never written.
        unwritten: The latest report of such an output.
    """

    def __init__(self, client: OperatorClient, program: str, *, quiet: bool) -> None:
        self._client, self._program = client, program
        self._shows_progress = sys.stderr.isatty() and not quiet
        self._reasons: Counter[str] = Counter()
        self._backups = 0
        self.code = Exit.OK
        self.optional_outputs, self.unwritten = set[str](), ""

    @property
    def has_all_written(self) -> bool:
        """Whether nothing is missing except outputs that the tasks never wrote."""
        return all(reason.startswith(NOT_WRITTEN) for reason in self._reasons)

    def finish(self) -> Exit:
        """Summarize the warnings that were too many to print, and return the exit code."""
        for reason, count in self._reasons.items():
            if (more := count - _MAX_REPEATS) > 0:
                sys.stderr.write(f"{self._program}: incomplete: {more} more: {printable(reason)}\n")
        if (more := self._backups - _MAX_REPEATS) > 0:
            sys.stderr.write(f"{self._program}: kept {more} more files as NAME.~NUMBER~\n")
        return self.code

    def warn(self, path: str, reason: str) -> None:
        """Report that the copy at a local path is incomplete."""
        if reason.removeprefix(f"{NOT_WRITTEN}: ") in self.optional_outputs:
            self.unwritten = reason
            return
        self.code = Exit.INCOMPLETE
        self._reasons[reason] += 1
        if self._reasons[reason] > _MAX_REPEATS:
            return
        # Write to sys.stderr, which the progress bar redirects so that messages appear above the
        # bar.
        sys.stderr.write(f"{self._program}: incomplete: {path!r}: {printable(reason)}\n")

    def _on_kept(self, path: Path, backup: Path, reason: str) -> None:
        self._backups += 1
        if self._backups <= _MAX_REPEATS:
            old, new = os.path.relpath(path), os.path.relpath(backup)
            sys.stderr.write(f"{self._program}: {old!r} {reason}; kept it as {new!r}\n")

    def copy(self, origin: Origin, source: Source, dest: str, *, is_optional: bool = False) -> bool:
        """Copy from one task, and return whether the source is a folder.

        With `is_optional`, the task need not have written its outputs. Raises MesosPyError or
        OSError.
        """

        def warn(path: str, reason: str) -> None:
            if not (is_optional and reason.startswith(NOT_WRITTEN)):
                self.warn(path, reason)

        with self._archive(origin, source, dest) as records:
            try:
                extractor = Extractor(records, warn)
            except Refused as error:
                if error.message != UNWRITTEN:
                    raise
                self.warn(source.path, UNWRITTEN)
                return False
            is_folder = extractor.root.kind is Kind.DIRECTORY
            if dest == "-":
                if is_folder:
                    reason = "is a folder; only a file can go to stdout"
                    raise InvalidValue("PATH", source.path, reason)
                extractor.write_content(sys.stdout.buffer, source.path)
            elif is_folder:
                self._copy_folder(extractor, origin.owner, source, dest)
            else:
                self._copy_file(extractor, origin.owner, source, dest)
        return is_folder

    def _copy_file(self, extractor: Extractor, owner: Owner, source: Source, dest: str) -> None:
        parent, name = target_of(source, dest, is_folder=False)
        if parent / name == Path(dest):
            # The user has named this very file, and so has asked to replace it.
            extractor.extract(parent, name)
        else:
            Guard(owner).check(parent)
            extractor.extract(parent, name, Keeping(parent, owner, self._on_kept))

    def _copy_folder(self, extractor: Extractor, owner: Owner, source: Source, dest: str) -> None:
        parent, name = target_of(source, dest, is_folder=True)
        if (marker := markers.read(Path(dest))) and source.path in marker.sources.values():
            # DEST is an earlier copy of this path. Complete it, instead of nesting a second copy.
            parent, name = Path(dest), "."
        root, guard = parent / name, Guard(owner)
        for folder in filter(Path.is_dir, (Path(dest), root)):
            guard.check(folder)
        warnings = self._reasons.total()
        with contextlib.closing(Mirroring(root, owner, self._on_kept, source.path)) as mirror:
            extractor.extract(parent, name, mirror)
            # After a warning, an absent file may only have been unreadable.
            if self._reasons.total() == warnings:
                mirror.retire_deleted()

    def add_file(self, path: Path, data: bytes) -> None:
        """Write a file that describes the copy, and keep a different one as a backup."""
        temporary = path.with_name(TEMPORARY_PREFIX + os.urandom(8).hex())
        with contextlib.ExitStack() as stack:
            parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, parent)
            stack.callback(temporary.unlink, missing_ok=True)
            temporary.write_bytes(data)
            install_keeping(parent, os.fsencode(temporary.name), path, self._on_kept)

    def copy_outputs(self, origin: Origin, patterns: Sequence[str], dest: Path) -> None:
        """Write a task's outputs into the folder in which the user works, as the command would.

        No other path than `patterns` is written, whatever the agent sends. Successive runs share
        the folder, so it is not marked as one run's. Raises MesosPyError or OSError.
        """
        source = Source("", OUTPUTS, "")
        with self._archive(origin, source, str(dest)) as records:
            extractor = Extractor(selected(records, patterns, self.warn), self.warn)
            is_folder = extractor.root.kind is Kind.DIRECTORY
            parent, name = target_of(source, str(dest), is_folder=is_folder)
            extractor.extract(parent, name, Keeping(dest, origin.owner, self._on_kept))

    def copy_each(
        self, origins: Mapping[int, Origin], source: Source, dest: str, *, is_gang: bool
    ) -> None:
        """Copy from each task to DEST/INDEX, and continue after a task that cannot be read."""
        lost: dict[str, str] = {}
        with contextlib.closing(_claim_for_sweep(origins, source, dest)) as claim:
            for index, origin in sorted(origins.items()):
                folder = Path(dest, str(index))
                problem = "is a link" if folder.is_symlink() else lost.get(origin.agent_id, "")
                try:
                    if not problem:
                        claim.record(f"{index}/", source.path)
                        folder.mkdir(exist_ok=True)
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

    @contextlib.contextmanager
    def _archive(self, origin: Origin, source: Source, dest: str) -> Iterator[Iterator[Record]]:
        """Open the stream of a source's records."""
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
            yield records

    def _records(self, origin: Origin, source: Source) -> Generator[Record]:
        reuse_response_buffers()
        path = OUTPUTS if source.is_outputs else PREFIX + source.path
        for part in self._client.read_log(*origin[:2], path, resume=False):
            yield from decode(part.data)


def _claim_for_sweep(origins: Mapping[int, Origin], source: Source, dest: str) -> Claim:
    """Claim DEST for a run with several indices, unless it or an index's folder is another's."""
    target_of(source, dest, is_folder=True)
    folder, run = Path(dest), origins[min(origins)].owner.run
    if folder.is_dir():
        Guard(Owner(run)).check(folder)
        # Check the indices that this run lacks too, because DEST/* would include them.
        for each in folder.iterdir():
            if each.name.isdecimal() and (marker := markers.read(each)):
                is_own = marker.owner == Owner(run, int(each.name))
                if not is_own and marker.has_results():
                    raise marker.refusal(each)
    folder.mkdir(exist_ok=True)
    return Claim(folder, Owner(run))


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
