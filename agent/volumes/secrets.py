"""The files of SECRET volumes.

They are kept outside the sandbox, which outlives the task and is served over HTTP. Only the agent's
user can write to their directories, so paths here are safe to follow.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Container, Sequence
from pathlib import Path
from typing import Final

from agent.core.resources.sandbox_paths import SecretFile
from agent.os_level import sandbox
from agent.os_level.volume_links import SandboxDir, link_volume
from mesos_py.telemetry import logs

log = logs.get("agent.volumes")

DIRECTORY: Final = "secrets"
_DIRECTORY_MODE: Final = 0o711
_FILE_MODE: Final = 0o400
# Only the agent can enter this directory, so its files are readable only through a mount.
_MOUNTED: Final = "mounted"
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC


class SecretStore:
    """The secret files of one work directory. Methods block.

    An `owner` is a path that starts with a container ID.
    """

    def __init__(self, work_dir: str) -> None:
        self._root = Path(work_dir, DIRECTORY)

    def path_of(self, owner: Sequence[str], secret: SecretFile) -> Path:
        directory = self._root.joinpath(*map(sandbox.check_part, owner))
        return directory / (_MOUNTED if secret.readable_by_all else "") / str(secret.number)

    def write(self, owner: Sequence[str], secret: SecretFile, uid: int, gid: int) -> Path:
        """Write a file that no other user of the host can read. Return its path; raises OSError."""
        path = self.path_of(owner, secret)
        for length in range(len(owner) + 1):
            directory = self._root.joinpath(*owner[:length])
            directory.mkdir(_DIRECTORY_MODE, exist_ok=True)
            directory.chmod(_DIRECTORY_MODE)
        path.parent.mkdir(0o700, exist_ok=True)
        path.unlink(missing_ok=True)
        with os.fdopen(os.open(path, _NEW, _FILE_MODE), "wb") as file:
            file.write(secret.data)
            os.fchown(file.fileno(), uid, gid)
            mode = 0o555 if secret.data.startswith(b"#!") else 0o444
            os.fchmod(file.fileno(), mode if secret.readable_by_all else mode & 0o700)
        return path

    def link(self, owner: Sequence[str], secrets: Sequence[SecretFile], into: SandboxDir) -> None:
        """Write the files and link them into a sandbox. Raises InvalidValue or OSError."""
        for each in secrets:
            target = str(self.write(owner, each, into.uid, into.gid))
            field = f"{each.where}.container_path"
            link_volume(into.fd, each.container_path, target, into.uid, into.gid, field=field)

    def remove(self, owner: Sequence[str]) -> None:
        """Delete the files of a container or task, if it has any."""
        # Avoid pathlib, because this runs for every task and few tasks have secrets.
        path = "/".join((str(self._root), *map(sandbox.check_part, owner)))
        try:
            if os.access(path, os.F_OK):
                shutil.rmtree(path)
        except OSError as error:
            log.error("cannot delete secret files", path=path, error=error)

    def remove_all_but(self, live: Container[str]) -> None:
        """Delete the files of containers that exited while no agent was running."""
        for path in list(self._root.glob("*")):
            if path.name not in live:
                self.remove([path.name])
