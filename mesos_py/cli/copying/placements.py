"""How a copy treats the files and folders that already exist at its destination."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import override

from mesos_py.cli.copying import backups
from mesos_py.cli.copying.extractor import Placement
from mesos_py.cli.copying.markers import ROOT, Claim, Guard, Owner
from mesos_py.model.copy_names import MARKER

# Receives a file's path, the path of its backup, and why the file had to go.
type OnKept = Callable[[Path, Path, str], None]


def install_keeping(parent: int, temporary: bytes, path: Path, on_kept: OnKept) -> None:
    """Rename `temporary` to `path`, whose folder is `parent`, and report a backup."""

    def report(backup: bytes) -> None:
        on_kept(path, path.with_name(os.fsdecode(backup)), "had other content")

    backups.install(parent, temporary, os.fsencode(path.name), report)


class Keeping(Placement):
    """Keep a backup of each replaced file, and enter no folder that has other results."""

    def __init__(self, root: Path, owner: Owner, on_kept: OnKept) -> None:
        self._root, self._owner, self._on_kept = root, owner, on_kept
        self._guard = Guard(owner)

    @override
    def enter(self, path: Path, *, is_new: bool) -> None:
        if not is_new and path != self._root:
            self._guard.check(path)

    @override
    def install(self, parent: int, temporary: bytes, path: Path) -> None:
        # A task's own marker describes a folder on the agent, and must not replace a local one.
        if path.name != MARKER:
            install_keeping(parent, temporary, path, self._on_kept)


class Mirroring(Keeping):
    """Also mark the root folder, so that a later copy can bring it up to date. Call `close`."""

    def __init__(self, root: Path, owner: Owner, on_kept: OnKept, source: str) -> None:
        super().__init__(root, owner, on_kept)
        self._source = source
        self._claim: Claim | None = None
        self._copied: set[str] = set()

    @override
    def enter(self, path: Path, *, is_new: bool) -> None:
        super().enter(path, is_new=is_new)
        if self._claim is None:
            self._claim = Claim(path, self._owner)
        name = f"{path.relative_to(self._root)}/"
        # A folder that the user made stays the user's, even if results are copied into it.
        if is_new or name == ROOT or name in self._claim.sources:
            self._record(name)

    @override
    def install(self, parent: int, temporary: bytes, path: Path) -> None:
        if path.name != MARKER:
            self._record(str(path.relative_to(self._root)))
        super().install(parent, temporary, path)

    def _record(self, name: str) -> None:
        assert self._claim is not None
        self._claim.record(name, self._source)
        self._copied.add(name)

    def retire_deleted(self) -> None:
        """Set aside what only an earlier copy of the source had. Call after a complete copy."""
        assert self._claim is not None
        earlier = {name for name, source in self._claim.sources.items() if source == self._source}
        # The reverse order puts a folder after its contents.
        for name in sorted(earlier - self._copied, reverse=True):
            if self._is_inside(name):
                self._retire(self._root / name, was_folder=name.endswith("/"))
            self._claim.forget(name)

    def _is_inside(self, name: str) -> bool:
        """Return whether a recorded path is below the root, without passing through a link."""
        top = self._root.resolve()
        parent = (top / name).parent
        return parent.is_relative_to(top) and parent.resolve() == parent

    def _retire(self, path: Path, *, was_folder: bool) -> None:
        if was_folder:
            # The folder stays if it has backups or the user's files.
            with contextlib.suppress(OSError):
                path.rmdir()
        elif path.is_symlink() or path.is_file():
            parent = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
            try:
                backup = os.fsdecode(backups.set_aside(parent, os.fsencode(path.name)))
            finally:
                os.close(parent)
            self._on_kept(path, path.with_name(backup), "is no longer in the sandbox")

    def close(self) -> None:
        if self._claim is not None:
            self._claim.close()
