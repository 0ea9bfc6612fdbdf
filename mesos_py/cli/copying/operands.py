"""Parse the source and destination arguments of `mesos-py cp`."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue
from mesos_py.model.sandbox_archive import OUTPUTS

# As with scp, a slash before the first colon makes a path local.
_REMOTE: Final = re.compile(r"([^/]+?)(?<!\\):(.*)", re.DOTALL)
# A source is never local, so the name of its job may contain slashes.
_SOURCE: Final = re.compile(r"(?![.]*/)(.+?)(?<!\\):(.*)", re.DOTALL)


class Source(NamedTuple):
    """A path in a task's sandbox. `name` is its base name, or empty for a folder's contents."""

    task: str
    path: str
    name: str

    @property
    def is_outputs(self) -> bool:
        """Whether no path was given, which selects the declared outputs and the logs."""
        return self.path == OUTPUTS


def parse_source(source: str, dest: str) -> Source:
    """Parse TASK or TASK:PATH, and check the direction of the copy. Raises InvalidValue."""
    if _REMOTE.fullmatch(dest):
        reason = (
            "cannot copy to a task; send files at its launch with `mesos-py run --upload PATH`, "
            "use scp after `mesos-py ssh setup`, or put ./ before a local name that has a colon"
        )
        raise InvalidValue("DEST", dest, reason)
    if not dest:
        raise InvalidValue("DEST", dest, "must not be empty")
    if not (match := _SOURCE.fullmatch(source)):
        if dest != "-" and not (re.match(r"[.]*(/|$)", source) or os.path.isfile(source)):  # noqa: PTH113
            return Source(source.replace("\\:", ":"), OUTPUTS, "")
        raise InvalidValue("TASK:PATH", source, "must name a task and a path, such as train:out")
    task, path = match.groups()
    parts = [part for part in path.split("/") if part]
    if path.startswith("/") or ".." in parts:
        raise InvalidValue("PATH", path, "must be relative to the sandbox, without '..'")
    name = parts[-1] if parts and parts[-1] != "." else ""
    return Source(task.replace("\\:", ":"), "/".join(p for p in parts if p != "."), name)


def target_of(source: Source, dest: str, *, is_folder: bool) -> tuple[Path, str]:
    """Return the copy's parent directory, which must exist, and its name. Raises InvalidValue."""
    path = Path(dest)
    if os.open not in os.supports_dir_fd:
        raise InvalidValue("DEST", dest, "must be - on this platform")
    if not is_folder and not source.name:
        raise InvalidValue("PATH", source.path, "is not a folder")
    if path.is_dir():
        return path, source.name or "."
    if not path.parent.is_dir():
        raise InvalidValue("DEST", dest, "its parent folder does not exist")
    if path.is_symlink() or (path.exists() and not path.is_file()):
        raise InvalidValue("DEST", dest, "is a link or a special file; use - to write to stdout")
    if path.exists() if is_folder else dest.endswith(("/", "/.")):
        raise InvalidValue("DEST", dest, "is not a folder")
    return path.parent, path.name
