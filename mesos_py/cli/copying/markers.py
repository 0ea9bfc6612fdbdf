"""The marker file, which says whose results a folder holds and which paths were copied into it.

The file has one JSON value per line. The first is an object with the format version and the owner.
Each later one is `[PATH, SOURCE]`: PATH is relative to the folder, and ends in a slash if it is a
folder. SOURCE is the sandbox path whose copy wrote it, or null once the path has been set aside.
A line is appended before its path is written, so the file also describes an interrupted copy.
"""

from __future__ import annotations

import contextlib
import json
import os
from pathlib import Path
from typing import Final, NamedTuple, Self

from mesos_py.errors import Conflict
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.model.copy_names import MARKER
from mesos_py.model.work_names import JOB_FRAMEWORK_ID, TASK_ID

_FORMAT: Final = 1
# The path of the marked folder itself.
ROOT: Final = "./"


class Owner(NamedTuple):
    """A run, or one index of it. All attempts of an index have the same owner."""

    run: str
    instance: int | None = None

    @classmethod
    def of_task(cls, framework_id: str, task_id: str) -> Self:
        # Unlike a run's number, these IDs have a random part, so they differ between clusters.
        if JOB_FRAMEWORK_ID.fullmatch(framework_id) and (match := TASK_ID.fullmatch(task_id)):
            return cls(match[1] + match[2], int(match[3]))
        return cls(f"{task_id} of framework {framework_id}")

    def __str__(self) -> str:
        return self.run if self.instance is None else f"index {self.instance} of {self.run}"


class Marker(NamedTuple):
    """The content of a folder's marker file. `sources` has the source of each path."""

    folder: Path
    owner: Owner
    sources: dict[str, str]

    def has_results(self) -> bool:
        """Return whether a copied path is left. `rm -r results/*` leaves only the marker."""
        return any(os.path.lexists(self.folder / path) for path in self.sources if path != ROOT)

    def refusal(self, folder: Path) -> Conflict:
        """Return the error for a copy of other results into `folder`, which this marker covers."""
        return Conflict(
            f"{os.path.relpath(folder)!r} holds the results of {self.owner}; copy to another "
            f"folder, or delete {os.path.relpath(self.folder / MARKER)!r} to allow mixing them"
        )


def read(folder: Path) -> Marker | None:
    """Return a folder's marker, if it has one. Raises MesosPyError or OSError."""
    path = folder / MARKER
    return _parse(folder, path.read_bytes()) if os.path.isfile(path) else None  # noqa: PTH113


def _parse(folder: Path, data: bytes) -> Marker | None:
    # A last line without a newline was cut short by a crash or a full disk.
    if not (lines := data.split(b"\n")[:-1]):
        return None
    try:
        header = json.loads(lines[0])
        pop_format(folder / MARKER, header, _FORMAT)
        owner = Owner(header["run"], header["index"])
        entries = dict(json.loads(line) for line in lines[1:])
    except ValueError, TypeError, KeyError:
        raise Conflict(f"{str(folder / MARKER)!r} is damaged; copy to another folder") from None
    sources = {str(path): source for path, source in entries.items() if source is not None}
    return Marker(folder, owner, sources)


class Claim:
    """The exclusive use of a folder for one owner's results, until `close`.

    Attributes:
        sources: The source of each path that this and earlier copies have written.
    """

    def __init__(self, folder: Path, owner: Owner) -> None:
        """Lock the folder's marker, and create it if necessary. Raises MesosPyError or OSError."""
        self.folder = folder
        flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
        self._file = os.fdopen(os.open(folder / MARKER, flags, 0o666), "r+b")
        try:
            self._lock()
            self.sources = self._load(owner)
        except BaseException:
            self.close()
            raise

    def _lock(self) -> None:
        import fcntl  # Windows lacks it, but can copy to stdout.

        # Some cluster file systems are mounted without locks.
        with contextlib.suppress(OSError):
            try:
                fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                name = os.path.relpath(self.folder)
                raise Conflict(f"another copy is writing to {name!r}") from None

    def _load(self, owner: Owner) -> dict[str, str]:
        data = self._file.read()
        marker = _parse(self.folder, data)
        if marker is not None and marker.owner == owner:
            if not data.endswith(b"\n"):
                self._file.truncate(data.rindex(b"\n") + 1)
            return marker.sources
        if marker is not None and marker.has_results():
            raise marker.refusal(self.folder)
        self._file.truncate(0)
        self._append({FORMAT_KEY: _FORMAT, "run": owner.run, "index": owner.instance})
        return {}

    def record(self, path: str, source: str) -> None:
        """Note that the copy of `source` is about to write `path`."""
        if self.sources.get(path) != source:
            self._append([path, source])
            self.sources[path] = source

    def forget(self, path: str) -> None:
        """Note that `path` is no longer one of the results."""
        self._append([path, None])
        del self.sources[path]

    def _append(self, value: object) -> None:
        self._file.write(json.dumps(value).encode() + b"\n")
        self._file.flush()

    def close(self) -> None:
        self._file.close()


class Guard:
    """A check that local folders hold no results except those of one owner."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner
        self._markers: dict[Path, Marker | None] = {}

    def check(self, folder: Path) -> None:
        """Raise Conflict if an existing folder is the copy of other results, or a part of one."""
        folder = folder.resolve()
        if own := self._read(folder):
            if own.owner != self._owner and own.has_results():
                raise own.refusal(folder)
            return
        for above in folder.parents:
            # A shared folder such as /tmp may have another user's private marker.
            with contextlib.suppress(PermissionError):
                marker = self._read(above)
                is_foreign = marker is not None and marker.owner.run != self._owner.run
                if marker and is_foreign and f"{folder.relative_to(above)}/" in marker.sources:
                    raise marker.refusal(folder)

    def _read(self, folder: Path) -> Marker | None:
        if folder not in self._markers:
            self._markers[folder] = read(folder)
        return self._markers[folder]
