"""Parse a job's `files` and `project`, which ship local files to its tasks, and its `outputs`.

`job apply` packs the files into one archive and uploads the archive. The job definition stores only
the list of files and `files_digest`, the archive's SHA-256.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import PurePosixPath
from typing import Any, Final, NamedTuple

from frameworks.jobs.core.spec.paths import task_path
from mesos_py.builders import containers, tasks
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.model import output_paths
from mesos_py.model.images import normalize_path
from mesos_py.model.task_input import DIGEST, MOUNTED_FILES, UPLOAD_PREFIX
from mesos_py.v1.types_pb2 import TaskInfo, Volume

DIGEST_FIELD: Final = "files_digest"
PROJECT: Final = "project"
_SANDBOX_IN_IMAGE: Final = "/mnt/mesos/sandbox"
_MAX_ENTRIES: Final = 100


class FileEntry(NamedTuple):
    """One entry of `files`. `path` is normalized, and is "." for the sandbox itself."""

    field: str
    source: str
    path: str
    exclude: tuple[str, ...]
    needs_folder: bool


class Files(NamedTuple):
    """The uploaded files of a task.

    Local paths are omitted, so that moving the local files does not restart the tasks.
    """

    digest: str
    mounts: tuple[str, ...]
    has_relative_paths: bool

    def add_to(self, info: TaskInfo) -> None:
        """Make a task fetch and mount the uploaded files.

        An uploaded file replaces a file of the same name from the task's other URIs.
        """
        info.command.uris.append(tasks.uri(UPLOAD_PREFIX + self.digest, cache=True))
        for path in self.mounts:
            source = str(member_of(path))
            info.container.volumes.add(host_path=source, container_path=path, mode=Volume.RW)


def start_in_sandbox(info: TaskInfo) -> None:
    """Set a container's working directory to the sandbox, unless the job sets `workdir`."""
    parameters = info.container.docker.parameters
    if all(each.key not in ("workdir", "w") for each in parameters):
        parameters.add(key="workdir", value=_SANDBOX_IN_IMAGE)


def member_of(path: str) -> PurePosixPath:
    """Return the name in the archive for a path in the task."""
    return PurePosixPath(MOUNTED_FILES + path if path.startswith("/") else path)


def path_of(member: str) -> str:
    """Return the path in the task for a name in the archive."""
    return member.removeprefix(MOUNTED_FILES) if member.startswith(f"{MOUNTED_FILES}/") else member


def parse_files(job: Mapping[str, Any]) -> Files | None:
    """Parse a job's `files`. The job's `mounts` must already be validated.

    The digest is empty until the files are packed.
    """
    if not (entries := parse_entries(job)):
        fields.refuse(job, (DIGEST_FIELD,), "applies only with files")
        return None
    digest = fields.text(DIGEST_FIELD, job.get(DIGEST_FIELD, ""))
    if DIGEST_FIELD in job and not DIGEST.fullmatch(digest):
        raise InvalidValue(DIGEST_FIELD, digest, "must be 64 lower-case hexadecimal digits")
    taken = {_normalized(containers.volume(each).container_path) for each in job.get("mounts", ())}
    for entry in entries:
        if entry.path in taken:
            raise InvalidValue(entry.field, entry.path, "is also a target in mounts")
    paths = {entry.path for entry in entries}
    mounts = {path for path in paths if path.startswith("/")}
    return Files(digest, tuple(sorted(mounts)), paths != mounts)


def has_files(job: Mapping[str, Any]) -> bool:
    """Return whether a job ships local files."""
    return bool(job.get("files") or job.get(PROJECT))


def parse_entries(job: Mapping[str, Any]) -> tuple[FileEntry, ...]:
    """Read the entries of `files` from a job's table, after an entry for its project."""
    entries = fields.items("files", job.get("files", []), _MAX_ENTRIES, partial(_entry, job))
    if (project := job.get(PROJECT, False)) is False:
        return entries
    source = "." if project is True else fields.name(PROJECT, project)
    return FileEntry(PROJECT, source, ".", (), needs_folder=True), *entries


def has_venv(job: Mapping[str, Any]) -> bool:
    """Read `venv`, which is on by default for a project without an image."""
    default = bool(job.get(PROJECT)) and "image" not in job
    if (found := fields.boolean("venv", job.get("venv", default))) and "image" in job:
        raise InvalidValue("venv", found, "cannot be combined with image")
    return found


def parse_outputs(job: Mapping[str, Any]) -> tuple[str, ...]:
    """Read the patterns in `outputs`."""
    given = fields.items("outputs", job.get("outputs", []), output_paths.MAX_PATTERNS, fields.name)
    return output_paths.parse("outputs", given)


def _entry(job: Mapping[str, Any], where: str, value: object) -> FileEntry:
    if not isinstance(value, str | dict):
        raise InvalidValue(where, value, "must be a path, or a table with source, path and exclude")
    given = {"source": fields.name(where, value)} if isinstance(value, str) else value
    given = fields.table(where, given, ("source", "path", "exclude"))
    source = fields.name(f"{where}.source", given.get("source"))
    typed = given["path"] if "path" in given else _default_path(where, source)
    path = "." if typed in (".", "./") else _normalized(task_path(f"{where}.path", typed, job))
    exclude = fields.items(f"{where}.exclude", given.get("exclude", []), _MAX_ENTRIES, _pattern)
    return FileEntry(where, source, path, exclude, path == "." or typed.endswith("/"))


def _default_path(where: str, source: str) -> str:
    """Return a source's default path in the task: its base name, or the part after `/./`."""
    _, marker, rest = f"{source}/".partition("/./")
    name = PurePosixPath(rest.lstrip("/") if marker else PurePosixPath(source).name)
    if ".." in name.parts:
        raise InvalidValue(where, source, "has no name of its own; use a table with a path")
    return str(name)


def _normalized(path: str) -> str:
    found = PurePosixPath(normalize_path(path) if path.startswith("/") else path)
    in_sandbox = found.is_relative_to(_SANDBOX_IN_IMAGE)
    return str(found.relative_to(_SANDBOX_IN_IMAGE) if in_sandbox else found)


def _pattern(where: str, value: object) -> str:
    pattern = PurePosixPath(fields.name(where, value))
    if pattern.is_absolute() or ".." in pattern.parts or not pattern.parts:
        raise InvalidValue(where, value, "must be a name, or a relative path without '..'")
    return str(pattern)
