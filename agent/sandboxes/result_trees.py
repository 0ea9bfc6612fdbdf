"""Tell the results in an untrusted sandbox from its inputs, environments and caches.

No link is ever opened.
"""

from __future__ import annotations

import contextlib
import enum
import glob
import heapq
import os
import posixpath
import re
import stat
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from functools import reduce
from itertools import islice
from typing import Final, NamedTuple

from agent.core.tasks.images import SANDBOX
from agent.os_level import sandbox
from agent.sandboxes.results import Kept
from mesos_py.model.output_paths import MAX_PATTERNS, Selection
from mesos_py.model.project_files import LOCK, RELOCKED_MTIME_NS
from mesos_py.model.sandbox_archive import CHANGED, MAX_DEPTH, OUTPUTS
from mesos_py.model.task_output import FILES
from mesos_py.v1.types_pb2 import TaskResults

# A task's results are counted on the event loop, which must not stall.
MAX_COUNTED: Final = 10_000
_MAX_NAMES: Final = 5
# Ends the search in a sandbox whose links form a cycle.
_MAX_LINKED_PATTERNS: Final = 32 * MAX_PATTERNS
_LOG: Final = re.compile(r"std(out|err)(\.[0-9]+)?")
# What the launcher of a Slurm job writes at the top of the sandbox for its own use.
_LAUNCHER_FILE: Final = re.compile(r"slurm_(job|mpi|oom|profile|release|sessions|steps(\.count)?)")
_CACHE_NAMES: Final = frozenset({"__pycache__", ".cache"})
# The extended attribute in which an output that arrived as an input has its `_stamp`.
_STAMP: Final = "user.mesos_py.input"
# The entries by which a virtual environment, a conda environment and a cache identify themselves.
_CACHE_MARKERS: Final = ("pyvenv.cfg", "conda-meta", "CACHEDIR.TAG")

# Opens a folder by its path in the sandbox. Raises OSError.
type OpenFolder = Callable[[list[str]], AbstractContextManager[int]]


class Role(enum.Enum):
    """What a file or folder is to its task."""

    LOG = enum.auto()
    # The task has created or changed it.
    RESULT = enum.auto()
    INPUT = enum.auto()
    # An environment or a cache.
    CACHE = enum.auto()


class Entry(NamedTuple):
    """A file, link or folder in the open folder `parent`.

    Attributes:
        declared: The declared patterns that select the entry.
        beyond: For a link, the patterns that continue through it, each with its remaining part.
        is_entered: Whether the entry is a folder, and the walk continues with its contents.
    """

    parent: int
    parts: list[str]
    found: os.stat_result
    role: Role
    declared: Sequence[str]
    is_entered: bool = False
    beyond: Sequence[tuple[str, str]] = ()


class Tree:
    """The sandbox at `path`, whose record is `kept`. All methods block, and raise OSError."""

    def __init__(self, path: str, kept: Kept, open_folder: OpenFolder) -> None:
        self._path, self._kept, self._open_folder = path, kept, open_folder

    def walk(self, patterns: Sequence[str], *, only_declared: bool = False) -> Generator[Entry]:
        """Yield each folder before its contents. A cache is entered only for declared outputs."""
        with self._open_folder([]) as fd:
            yield from self._walk(fd, [], Selection(patterns), only_declared, is_in_cache=False)

    def _walk(
        self, fd: int, above: list[str], selection: Selection, only: bool, *, is_in_cache: bool
    ) -> Iterator[Entry]:
        with os.scandir(fd) as listed:
            for each in listed:
                parts, below = [*above, each.name], selection.below(each.name)
                try:
                    found = each.stat(follow_symlinks=False)
                except FileNotFoundError:
                    continue
                is_folder = stat.S_ISDIR(found.st_mode)
                beyond = below.rests() if stat.S_ISLNK(found.st_mode) else ()
                may_be_declared = below.includes(is_folder=is_folder) or bool(beyond)
                if not above and not is_folder and _LOG.fullmatch(each.name):
                    yield Entry(fd, parts, found, Role.LOG, below.matched)
                    continue
                if only and not may_be_declared:
                    continue
                is_relocked = parts == [LOCK] and found.st_mtime_ns == RELOCKED_MTIME_NS
                role = Role.INPUT if is_relocked or self._kept.is_input(found) else Role.RESULT
                if not below.matched and (
                    is_in_cache
                    or (is_folder and _is_cache(fd, each.name))
                    or (not above and _LAUNCHER_FILE.fullmatch(each.name))
                ):
                    role = Role.CACHE
                entry = Entry(fd, parts, found, role, below.matched, beyond=beyond)
                is_wanted = is_folder and (role is not Role.CACHE or may_be_declared)
                with contextlib.ExitStack() as stack:
                    inner = None
                    if is_wanted and len(parts) <= MAX_DEPTH:
                        with contextlib.suppress(OSError):
                            inner = stack.enter_context(self._open_folder(parts))
                    if inner is None:
                        # A folder that cannot be searched may hold results.
                        yield entry._replace(role=Role.RESULT) if is_wanted else entry
                    else:
                        yield entry._replace(is_entered=True)
                        is_cache = role is Role.CACHE
                        yield from self._walk(inner, parts, below, only, is_in_cache=is_cache)

    def patterns(self) -> dict[str, str]:
        """Return the patterns of all outputs, each with the declared pattern that it stands for.

        Links add patterns. With `latest -> runs/9`, the declared `latest/w` adds `runs/9/w`, and
        `latest` itself, which stands for no pattern.
        """
        found = {each: each for each in self._kept.patterns}
        pending, passages = list(found), set[str]()
        while pending:
            known = len(found)
            for each in self.walk(pending, only_declared=True):
                if (target := self.target_of(each)) and len(found) < _MAX_LINKED_PATTERNS:
                    if not (passages.issuperset(each.declared) or _selects(found, target)):
                        found[glob.escape(target)] = ""
                    for pattern, rest in each.beyond:
                        if (own := glob.escape("/".join(each.parts))) not in found:
                            found[own] = ""
                            passages.add(own)
                        found.setdefault(f"{glob.escape(target)}/{rest}", found[pattern])
            pending = list(found)[known:]
        return found

    def outputs(self, patterns: Sequence[str], kind: str) -> Iterator[Entry]:
        """Yield the entries of an archive of this `kind`, each after the folders above it."""
        # The folders above the current entry, of which the first `sent` have been yielded.
        folders: list[Entry] = []
        sent = 0
        for entry in self.walk(patterns, only_declared=bool(patterns)):
            del folders[len(entry.parts) - 1 :]
            sent = min(sent, len(folders))
            if entry.is_entered:
                folders.append(entry)
            if self._is_selected(entry, kind):
                yield from folders[sent:]
                sent = len(folders)
                if not entry.is_entered:
                    yield entry

    def may_have_outputs_at(self, parts: list[str]) -> bool:
        """Return whether a path is declared as an output, or is a folder in which one could be.

        The patterns decide, because outputs that have moved on are no longer there to be found.
        """
        selection = reduce(Selection.below, parts, Selection(self.patterns()))
        try:
            with self._open_folder(parts):
                return selection.includes(is_folder=True)
        except OSError:
            return selection.includes(is_folder=False)

    def _is_selected(self, entry: Entry, kind: str) -> bool:
        if entry.role is Role.LOG:
            # Reading a log also reads its rotated parts.
            return kind == OUTPUTS and entry.parts[0] in FILES
        if self._kept.patterns:
            return bool(entry.declared) and (kind != CHANGED or self._has_own_content(entry))
        # Sockets, and the links to secrets and volumes, are no results that a copy could lack.
        mode = entry.found.st_mode
        has_data = stat.S_ISREG(mode) or stat.S_ISDIR(mode) or bool(self.target_of(entry))
        return entry.role is Role.RESULT and has_data

    def stamp_inputs(self) -> None:
        """Note the state of the outputs that have arrived as inputs, before the task starts."""
        for each in self.walk(list(self.patterns()), only_declared=True):
            if each.declared and each.role is not Role.LOG and stat.S_ISREG(each.found.st_mode):
                # Extended attributes may be unsupported.
                with contextlib.suppress(OSError), _opened_file(each) as fd:
                    os.setxattr(fd, _STAMP, _stamp(each))

    def _has_own_content(self, entry: Entry) -> bool:
        """Return whether the task has written an entry, and not just changed its mode or owner."""
        if entry.role is not Role.RESULT:
            return False
        if stat.S_ISLNK(entry.found.st_mode):
            # A link cannot be modified, so this is the time of its creation.
            start_ns, end_ns = self._kept.inputs_ns or (0, 0)
            return not start_ns <= entry.found.st_mtime_ns < end_ns
        if stat.S_ISREG(entry.found.st_mode):
            with contextlib.suppress(OSError), _opened_file(entry) as fd:
                return os.getxattr(fd, _STAMP) != _stamp(entry)
        return True

    def relative_target(self, entry: Entry) -> str:
        """Like `target_of`, but relative to the link, so that it holds wherever a copy goes."""
        target = self.target_of(entry)
        return target and posixpath.relpath(f"/{target}", "/" + "/".join(entry.parts[:-1]))

    def target_of(self, entry: Entry) -> str:
        """Return the path in the sandbox to which a link leads, or else ""."""
        if not stat.S_ISLNK(entry.found.st_mode):
            return ""
        given = os.readlink(entry.parts[-1], dir_fd=entry.parent)
        path = posixpath.normpath(posixpath.join(*entry.parts[:-1], given))
        parts = path.removeprefix(f"{self._path}/").removeprefix(f"{SANDBOX}/").split("/")
        return "" if parts[0] in ("", ".", "..") or len(parts) > MAX_DEPTH else "/".join(parts)

    def summary(self) -> TaskResults | None:
        """Describe the files that the task has created or changed, if there are any."""
        entries = self.walk(self._kept.patterns)
        with contextlib.closing(entries):
            files = [
                each
                for each in islice(entries, MAX_COUNTED)
                if each.role is Role.RESULT and stat.S_ISREG(each.found.st_mode)
            ]
            is_partial = next(entries, None) is not None
        if not files:
            return None
        names = heapq.nsmallest(_MAX_NAMES + 1, {each.parts[0] for each in files})
        return TaskResults(
            files=len(files),
            bytes=sum(each.found.st_size for each in files),
            names=[os.fsencode(each).decode(errors="replace") for each in names[:_MAX_NAMES]],
            has_more_names=len(names) > _MAX_NAMES,
            is_partial=is_partial,
            has_undeclared=not all(each.declared for each in files),
        )

    def trim(self, remove: Callable[[int, str], None]) -> float:
        """Remove all but the results, the logs, and the outputs unless they are superseded.

        `remove` is called with the parent and the name. Returns when a result was last written.
        """
        if self._kept.is_fetching:
            self.strip(remove)
            return 0.0
        newest_wall_s, folders = 0.0, []
        for each in self.walk(list(self.patterns())):
            is_dropped = self._kept.is_superseded and each.declared and each.role is not Role.LOG
            if is_dropped and each.is_entered:
                folders.append(each.parts)
            elif is_dropped and stat.S_ISLNK(each.found.st_mode):
                continue  # A link tells which other paths were outputs.
            elif is_dropped:
                remove(each.parent, each.parts[-1])
            elif each.role in (Role.RESULT, Role.LOG):
                newest_wall_s = max(newest_wall_s, each.found.st_mtime)
            elif each.declared:
                continue
            elif each.is_entered:
                folders.append(each.parts)
            else:
                remove(each.parent, each.parts[-1])
        for *above, name in reversed(folders):
            # This fails for a folder that has results.
            with contextlib.suppress(OSError), self._open_folder(above) as fd:
                os.rmdir(name, dir_fd=fd)
        return newest_wall_s

    def strip(self, remove: Callable[[int, str], None]) -> None:
        """Remove all but the logs."""
        with self._open_folder([]) as fd, os.scandir(fd) as entries:
            for each in entries:
                if not (_LOG.fullmatch(each.name) and each.is_file(follow_symlinks=False)):
                    remove(fd, each.name)


def _opened_file(entry: Entry) -> AbstractContextManager[int]:
    return sandbox.closing(sandbox.open_file(entry.parent, entry.parts[-1:]))


def _stamp(entry: Entry) -> bytes:
    """Return a value that changes when a file is written or renamed, but not with its mode."""
    path = zlib.crc32(os.fsencode("/".join(entry.parts)))
    return b"%d %d %d" % (path, entry.found.st_size, entry.found.st_mtime_ns)


def _selects(patterns: Iterable[str], path: str) -> bool:
    return bool(reduce(Selection.below, path.split("/"), Selection(patterns)).matched)


def has_only_logs(path: str) -> bool:
    """Return whether a sandbox has nothing but its logs, at less cost than a `Tree`."""
    with os.scandir(path) as entries:
        return all(_LOG.fullmatch(each.name) for each in entries)


def _is_cache(parent: int, name: str) -> bool:
    return name in _CACHE_NAMES or any(
        os.access(f"{name}/{marker}", os.F_OK, dir_fd=parent, follow_symlinks=False)
        for marker in _CACHE_MARKERS
    )


@contextlib.contextmanager
def opened(work_dir: str, parts: tuple[str, ...], kept: Kept) -> Iterator[tuple[int, Tree]]:
    """Yield a sandbox's descriptor and its `Tree`, with the agent's own permissions."""
    with (
        sandbox.open_root(work_dir) as root,
        sandbox.closing(sandbox.open_directory(root, parts)) as fd,
    ):

        def open_folder(below: list[str]) -> AbstractContextManager[int]:
            return sandbox.closing(sandbox.open_directory(fd, below))

        yield fd, Tree("/".join((work_dir, *parts)), kept, open_folder)
