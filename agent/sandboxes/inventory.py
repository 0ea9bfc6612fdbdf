"""Find and remove the sandboxes in a work directory."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash

# Sandbox subdirectory for data that others read after the task has ended.
PUBLISHED: Final = "published"
# Tasks can set any mtime, so ignore ones that are this far in the future.
_CLOCK_SLACK_S: Final = 3600.0
# Indexes into a `Size` tuple, passed as `kind` to select bytes or inodes.
BYTES: Final = 0
INODES: Final = 1


class Size(NamedTuple):
    bytes: int = 0
    inodes: int = 0


@dataclass(slots=True)
class SandboxInfo:
    """A sandbox on disk. Its size is None until it has been measured."""

    parts: tuple[str, ...]
    uid: int
    idle_since_wall_s: float
    published: bool
    size: Size | None = None

    @property
    def container_id(self) -> str:
        return self.parts[-1]


def scan(root: int, now_wall_s: float) -> Iterator[SandboxInfo]:
    """Yield every sandbox that matches agents/*/frameworks/*/executors/*/runs/*."""
    for agent in _directories(root, ("agents",)):
        for framework in _directories(root, (*agent, "frameworks")):
            for executor in _directories(root, (*framework, "executors")):
                for run in _directories(root, (*executor, "runs")):
                    with contextlib.suppress(OSError):
                        yield inspect(root, run, now_wall_s)


def _directories(root: int, parts: tuple[str, ...]) -> list[tuple[str, ...]]:
    """Return the paths of a directory's subdirectories, excluding symlinks."""
    try:
        with (
            sandbox.closing(sandbox.open_directory(root, parts)) as fd,
            os.scandir(fd) as entries,
        ):
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        return []
    return [(*parts, name) for name in sorted(names)]


def inspect(root: int, parts: tuple[str, ...], now_wall_s: float) -> SandboxInfo:
    """Describe a sandbox, without its size. Raises OSError."""
    with sandbox.closing(sandbox.open_directory(root, parts)) as fd:
        return inspect_open(fd, parts, now_wall_s)


def inspect_open(fd: int, parts: tuple[str, ...], now_wall_s: float) -> SandboxInfo:
    """Describe the sandbox that is open as `fd`, without its size. Raises OSError."""
    top = os.fstat(fd)
    times = [top.st_mtime]
    published = False
    for name in (sandbox.STDOUT, sandbox.STDERR, PUBLISHED):
        with contextlib.suppress(FileNotFoundError):
            status = os.stat(name, dir_fd=fd, follow_symlinks=False)
            if name == PUBLISHED:
                published = stat.S_ISDIR(status.st_mode)
            else:
                times.append(status.st_mtime)
    if times[0] > now_wall_s + _CLOCK_SLACK_S:
        os.utime(fd)
        times[0] = now_wall_s
    usable = [each for each in times if each <= now_wall_s + _CLOCK_SLACK_S]
    return SandboxInfo(parts, top.st_uid, max(usable, default=now_wall_s), published)


def move_to_trash(root: int, trash: Trash, each: SandboxInfo) -> None:
    """Move a sandbox to the trash, and remove its `latest` link and empty parents."""
    *above, name = each.parts
    with sandbox.closing(sandbox.open_directory(root, above)) as runs:
        trash.take(runs, name)
        with contextlib.suppress(OSError):
            if os.readlink(sandbox.LATEST, dir_fd=runs) == name:
                os.unlink(sandbox.LATEST, dir_fd=runs)
    # Stop at the first parent that is not empty.
    for length in range(len(above), 2, -1):
        parent = sandbox.open_directory(root, each.parts[: length - 1])
        with sandbox.closing(parent):
            try:
                os.rmdir(each.parts[length - 1], dir_fd=parent)
            except OSError:
                return
