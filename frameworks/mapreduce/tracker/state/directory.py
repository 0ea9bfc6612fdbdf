"""Durable file operations on a state directory in any fsspec file system."""

from __future__ import annotations

import os
import secrets
from contextlib import suppress
from pathlib import Path
from typing import Final

from frameworks.mapreduce.data import files
from mesos_py.errors import AlreadyExists, NotFound

_TEMPORARY_PREFIX: Final = ".mesos-py-"


def temporary_state_url(output: str, job_id: str) -> str:
    """Return the URL of a hidden state directory next to the output, where agents can read it."""
    parent, _, _ = files.absolute(output, {}, "output").rstrip("/").rpartition("/")
    return f"{parent}/{_TEMPORARY_PREFIX}{job_id}"


def is_temporary_state(state: str) -> bool:
    """Return whether a URL names a single-job directory from `temporary_state_url`."""
    return state.rstrip("/").rpartition("/")[2].startswith(f"{_TEMPORARY_PREFIX}job_")


class StateDirectory:
    """A directory whose files are addressed by relative, slash-separated names.

    Writes are as durable on return as the file system allows. Local writes are fsynced.
    """

    def __init__(self, url: str) -> None:
        """Resolve the URL. Raises InvalidValue for an unknown file system."""
        self.url = files.absolute(url, {}, "state").rstrip("/")
        self._fs, root = files.resolve(self.url, {}, "state")
        self._root = root.rstrip("/")
        self._local = files.is_local(self._fs)

    @property
    def local_path(self) -> Path | None:
        """The directory's path, or None if it is not on a mounted file system."""
        return Path(self._root or "/") if self._local else None

    def url_of(self, name: str) -> str:
        return f"{self.url}/{name}"

    def below(self, name: str) -> StateDirectory:
        return StateDirectory(self.url_of(name))

    # --- Writing ---------------------------------------------------------------------------------

    def create(self, name: str, data: bytes, mode: int = 0o666) -> None:
        """Create a file exclusively, along with its parents. Raises AlreadyExists.

        Atomic on local file systems and object stores. Elsewhere a crash may leave a partial file.
        `mode` applies only to local files.
        """
        if self._local:
            self._create_local(name, data, mode)
            return
        path = self._path(name)
        self._fs.makedirs(path.rpartition("/")[0], exist_ok=True)
        try:
            self._fs.pipe_file(path, data, mode="create")
        except FileExistsError:
            raise _exists_error(self.url_of(name)) from None
        # Some backends lack exclusive create, so read back to detect a concurrent writer.
        if self._fs.cat_file(path) != data:
            raise _exists_error(self.url_of(name))

    def replace(self, name: str, data: bytes) -> None:
        """Create or overwrite a file. Readers see either the old or the new contents."""
        path = self._path(name)
        if self._local:
            target = Path(path)
            target.parent.mkdir(parents=True, exist_ok=True)
            temporary = _write_temporary(target, data)
            temporary.replace(target)
            files.sync_directory(target.parent)
            return
        self._fs.makedirs(path.rpartition("/")[0], exist_ok=True)
        self._fs.pipe_file(path, data)

    def _create_local(self, name: str, data: bytes, mode: int) -> None:
        target = Path(self._path(name))
        target.parent.mkdir(parents=True, exist_ok=True)
        temporary = _write_temporary(target, data, mode)
        try:
            # Unlike rename, link fails if the target exists.
            os.link(temporary, target)
        except FileExistsError:
            raise _exists_error(self.url_of(name)) from None
        finally:
            temporary.unlink()
        files.sync_directory(target.parent)

    # --- Reading ---------------------------------------------------------------------------------

    def read(self, name: str) -> bytes:
        """Return a file's contents. Raises NotFound."""
        try:
            found: bytes = self._fs.cat_file(self._path(name))
        except FileNotFoundError, NotADirectoryError:
            raise NotFound("file", self.url_of(name), "does not exist") from None
        return found

    def names(self, directory: str = "") -> list[str]:
        """Return the sorted non-dot names in a directory, or [] if it does not exist."""
        path = self._path(directory) if directory else self._root
        try:
            found = files.listing(self._fs, path)
        except FileNotFoundError, NotADirectoryError:
            return []
        return [one.name for one in found if not one.name.startswith(".")]

    # --- Removing --------------------------------------------------------------------------------

    def remove(self, name: str) -> None:
        """Delete a file if it exists."""
        with suppress(FileNotFoundError, NotADirectoryError):
            self._fs.rm_file(self._path(name))

    def remove_tree(self, name: str) -> None:
        """Delete a directory recursively if it exists."""
        with suppress(FileNotFoundError, NotADirectoryError):
            self._fs.rm(self._path(name), recursive=True)

    def _path(self, name: str) -> str:
        return f"{self._root}/{name}"


def _write_temporary(target: Path, data: bytes, mode: int = 0o666) -> Path:
    """Write and fsync a temporary file next to `target`, and return its path."""
    temporary = target.with_name(f".{target.name}.{secrets.token_hex(8)}")
    with open(temporary, "xb", opener=lambda path, flags: os.open(path, flags, mode)) as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    return temporary


def _exists_error(url: str) -> AlreadyExists:
    return AlreadyExists(f"{url} already exists", url=url)
