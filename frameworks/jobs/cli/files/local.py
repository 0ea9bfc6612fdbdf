"""Select the local files of a job, so that equal contents always give the same archive."""

from __future__ import annotations

import contextlib
import os
import stat
import sys
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath
from typing import Final

from frameworks.jobs.cli.files.sources import local_path, secret_sources
from frameworks.jobs.core.spec.files import (
    PROJECT,
    FileEntry,
    has_venv,
    member_of,
    parse_entries,
    parse_outputs,
    path_of,
)
from frameworks.jobs.core.spec.volume import parse_volumes
from frameworks.jobs.protocol import Json
from mesos_py.errors import InvalidValue
from mesos_py.model.mount_links import targets_in
from mesos_py.uploads import packing

# Names that are never packed, because they differ between checkouts of the same commit.
_ALWAYS_EXCLUDED: Final = (".git", ".hg", ".svn", "__pycache__", ".DS_Store")
# The limit that Linux sets on following symbolic links.
_MAX_LINK_DEPTH: Final = 40


def scan(job: Json, file: str, warn: Callable[[str], None] = lambda _: None) -> list[packing.Entry]:
    """List the files to pack for a job, without reading their content. Raises InvalidValue.

    `file` is the job file, to which the job's paths are relative.
    """
    secrets = {
        inode: field
        for field, source in secret_sources(job).items()
        if (inode := _inode(local_path(file, source)))
    }
    # Exclude the job file itself. Otherwise any edit, even of `instances`, restarts every task.
    left_out = {*secrets, _inode(0 if file == "-" else Path(file))} - {None}
    members: dict[str, packing.Entry] = {}
    for entry in parse_entries(job):
        root, is_ignored = local_path(file, entry.source), None
        if entry.field == PROJECT:
            root, is_ignored = _project(job, root, warn)
        if (inode := _inode(root)) in secrets:
            reason = f"is also the source of {secrets[inode]}, and diffs would show its content"
            raise InvalidValue(entry.field, entry.source, reason)
        try:
            for each in _walk(entry, root, left_out, is_ignored, warn):
                packing.require_mergeable(each, members.setdefault(each.info.name, each))
        except InvalidValue as error:
            raise InvalidValue(entry.field, error.value, error.reason) from None
    _check_paths(job, members)
    return [members[name] for name in sorted(members)]


def is_excluded(entry: FileEntry, below: PurePosixPath) -> bool:
    """Return whether an exclude pattern matches `below`, a path relative to the entry's folder."""
    patterns = (*entry.exclude, *_ALWAYS_EXCLUDED)
    if any(fnmatchcase(text, each) for each in patterns for text in (below.name, str(below))):
        return True
    # A pattern may also start with the source folder, as in "src/*.log". Strip that prefix from the
    # pattern, so that a wildcard cannot match the folder's own name.
    prefix = f"{PurePosixPath(entry.source)}/"
    return any(fnmatchcase(str(below), each.removeprefix(prefix)) for each in entry.exclude)


def _project(
    job: Json, root: Path, warn: Callable[[str], None]
) -> tuple[Path, Callable[[Path], bool]]:
    """Return a project's folder, and a test for the paths to leave out."""
    from mesos_py.uploads import projects

    root = _root_of(job, root)
    projects.check(PROJECT, root, installs=has_venv(job))
    if "image" in job and "venv" not in job:
        warn("with image, the project's packages must be in the image; confirm with venv = false")
    return root, projects.Ignored(root, parse_outputs(job), warn, targets_in(job.get("mounts", ())))


def _root_of(job: Json, given: Path) -> Path:
    from mesos_py.uploads import projects

    return projects.find_root(given.resolve()) if job[PROJECT] is True else given


def origin_of(job: Json, file: str) -> dict[str, object] | None:
    """Return the Git commit of a job's project, or else of its job file. Raises InvalidValue."""
    from mesos_py.uploads import git

    first = parse_entries(job)[0]
    if first.field == PROJECT:
        return git.origin_of(_root_of(job, local_path(file, first.source)))
    return git.origin_around(Path(file).parent)


def _walk(
    entry: FileEntry,
    root: Path,
    left_out: set[tuple[int, int] | None],
    is_ignored: Callable[[Path], bool] | None,
    warn: Callable[[str], None],
) -> Iterator[packing.Entry]:
    def skip(path: Path) -> bool:
        if is_ignored and is_ignored(path):
            return True
        return is_excluded(entry, PurePosixPath(path.relative_to(root))) or _inode(path) in left_out

    if _inode(root) is None:
        if set("*?") & set(entry.source):
            reason = "does not exist; instead of a pattern, name a folder and use exclude"
            raise InvalidValue(entry.field, str(root), reason)
    elif root.is_file() and entry.needs_folder:
        raise InvalidValue(entry.field, str(root), "is a file, so path must end with a file name")
    elif root.is_file() and entry.exclude:
        raise InvalidValue(entry.field, str(root), "is a file, but exclude applies to folders")
    source = packing.Source(str(root), member_of(entry.path))
    for each in packing.scan([source], (), sys.maxsize, skip, warn)[0]:
        # Like Git, keep only whether a file is executable.
        is_plain = each.info.isfile() and not each.info.mode & stat.S_IXUSR
        each.info.mode, each.info.mtime = 0o644 if is_plain else 0o755, 0
        yield each


def _check_paths(job: Json, members: dict[str, packing.Entry]) -> None:
    """Reject files that an agent cannot unpack, or that a secret, template or volume would hide."""
    if len(members) > packing.MAX_ENTRIES:
        reason = f"exceeds the limit of {packing.MAX_ENTRIES:,} files in one upload"
        raise InvalidValue("files", len(members), reason)
    parents = {str(each) for entry in parse_entries(job) for each in member_of(entry.path).parents}
    for name in sorted(parents & members.keys()):
        if not members[name].info.isdir():
            raise InvalidValue("files", path_of(name), "is both a file and another entry's folder")
    for path, field in _other_paths(job).items():
        if (name := str(member_of(path))) in members or (name in parents and path[0] != "/"):
            raise InvalidValue("files", path, f"is also a path in {field}; exclude or move it")


def _other_paths(job: Json) -> dict[str, str]:
    """Map the paths of the job's secret files, templates and volume to their job fields."""
    taken = dict.fromkeys(job.get("secret_files", ()), "secret_files")
    taken |= {each["path"]: "templates" for each in job.get("templates", ()) if "path" in each}
    return taken | {each.path: "volume" for each in parse_volumes(job) if each.path}


def dangling_links(job: Json, entries: list[packing.Entry]) -> list[str]:
    """Describe the symlinks in an archive whose targets the job does not provide."""
    links = {PurePosixPath(e.info.name): e.info.linkname for e in entries if e.info.issym()}
    if not links:
        return []
    others = set(map(member_of, _other_paths(job)))
    known = others | {PurePosixPath(each.info.name) for each in entries}
    known |= {parent for each in known for parent in each.parents}
    return [
        f"{path_of(str(link))} -> {text}"
        for link, text in links.items()
        if (target := _resolve(link, links)) is None
        or (target not in known and others.isdisjoint(target.parents))
    ]


def _resolve(path: PurePosixPath, links: dict[PurePosixPath, str]) -> PurePosixPath | None:
    """Resolve `path` through the symlinks of an archive. Return None for a symlink loop."""
    for _ in range(_MAX_LINK_DEPTH):
        if (link := next((each for each in (path, *path.parents) if each in links), None)) is None:
            return path
        # Packing allows ".." only at the start of a symlink's target, so normalizing is safe.
        path = PurePosixPath(os.path.normpath(link.parent / links[link] / path.relative_to(link)))
    return None


def _inode(path: Path | int) -> tuple[int, int] | None:
    with contextlib.suppress(OSError):
        found = os.stat(path)  # noqa: PTH116
        return found.st_dev, found.st_ino
    return None
