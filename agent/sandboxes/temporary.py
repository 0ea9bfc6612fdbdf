"""Create containers' temporary directories, and a short symlink to them in /tmp (the alias)."""

from __future__ import annotations

import contextlib
import fcntl
import os
import secrets
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from agent.core.state.effects import ContainerSpec
from agent.os_level import sandbox, temp_dirs
from agent.os_level.users import User
from mesos_py.model.images import has_image
from mesos_py.telemetry import logs

log = logs.get("agent.sandboxes")

_LINK: Final = "t"


class TempDirs:
    """The contents of WORK_DIR/tmp. `agent.os_level.temp_dirs` describes the layout."""

    def __init__(self, work_dir: str, alias_parent: Path = Path("/tmp")) -> None:
        self._work_dir = work_dir
        self._root = Path(work_dir, temp_dirs.DIRECTORY)
        self._alias_parent = alias_parent
        self._alias = self._root
        # A locked descriptor of the directory that contains the `_alias` symlink.
        self._held: int | None = None
        self._warned: set[str] = set()

    def create(self, spec: ContainerSpec, user: User) -> dict[str, str]:
        """Create a container's directory and return its TMPDIR variable, or {} if it gets none."""
        if has_image(spec.container) or temp_dirs.VARIABLE in spec.command_environment:
            return {}
        parts = temp_dirs.parts_of(spec.container_id)
        try:
            if not temp_dirs.can_reach(self._work_dir, user):
                self._warn(f"{user.name} gets no TMPDIR: the user cannot enter {self._work_dir}")
                return {}
            self._ensure_alias()
            if spec.as_agent:
                # The default executor creates a directory for each of its tasks inside this
                # directory, so other users need search permission.
                with sandbox.open_root(str(self._root)) as root:
                    os.close(sandbox.new_directory(root, parts[-1], temp_dirs.SEARCHABLE))
            else:
                temp_dirs.create(self._work_dir, parts, user)
        except OSError as error:
            log.warning("task gets no TMPDIR", container=spec.container_id, error=error)
            return {}
        return {temp_dirs.VARIABLE: f"{self._alias}/{parts[-1]}"}

    def recover(self, live: Iterable[str]) -> list[tuple[str, ...]]:
        """Restore the symlink in /tmp, and return the directories of containers not in `live`."""
        if (self._root / temp_dirs.ALIAS_FILE).exists():
            with contextlib.suppress(OSError):  # the next launch tries again
                self._ensure_alias()
        found = {(temp_dirs.DIRECTORY, each.name) for each in self._root.glob("[!.]*")}
        return sorted(found - set(map(temp_dirs.parts_of, live)))

    def close(self, *, in_use: bool) -> None:
        """Unlock the symlink in /tmp, and remove it unless running tasks still use it."""
        if not in_use and self._alias_is_intact():
            with contextlib.suppress(OSError):
                self._alias.unlink()
                self._alias.parent.rmdir()
                (self._root / temp_dirs.ALIAS_FILE).unlink()
        if self._held is not None:
            os.close(self._held)
            self._held = None

    def _alias_is_intact(self) -> bool:
        return self._held is not None and os.access(_LINK, os.F_OK, dir_fd=self._held)

    def _ensure_alias(self) -> None:
        if self._alias_is_intact():
            return
        self.close(in_use=True)
        self._root.mkdir(exist_ok=True)
        self._root.chmod(temp_dirs.SEARCHABLE)
        # Reuse the previous symlink if possible, because running tasks have its path in their
        # TMPDIR.
        saved = Path(temp_dirs.saved_alias(self._work_dir))
        if saved.parent.parent == self._alias_parent and saved.name == _LINK:
            with contextlib.suppress(OSError):
                self._claim(saved)
                return
        try:
            self._claim(self._alias_parent / f"mesos-{secrets.token_urlsafe(4)}" / _LINK)
        except OSError as error:
            self._alias = self._root
            self._warn(f"TMPDIR gets no short alias in {self._alias_parent}: {error.strerror}")
        (self._root / temp_dirs.ALIAS_FILE).write_text(str(self._alias))

    def _claim(self, alias: Path) -> None:
        """Create or reuse the symlink `alias`. Raises OSError if another user or agent owns it."""
        alias.parent.mkdir(temp_dirs.PRIVATE, exist_ok=True)
        flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
        with sandbox.closing(os.open(alias.parent, flags)) as fd:
            if os.fstat(fd).st_uid != os.geteuid():
                raise FileExistsError(alias)
            with contextlib.suppress(FileExistsError):
                os.symlink(self._root, _LINK, dir_fd=fd)
            if os.readlink(_LINK, dir_fd=fd) != str(self._root):
                raise FileExistsError(alias)
            os.fchmod(fd, temp_dirs.SEARCHABLE)
            # Lock the directory, so that systemd-tmpfiles does not delete the symlink as an old
            # file.
            with contextlib.suppress(OSError):
                fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
            self._alias, self._held = alias, os.dup(fd)

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            log.warning("temporary directories are limited", why=text)
