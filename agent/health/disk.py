"""Health checks of the work directory's file system.

The checks run on the event loop, like checkpoint writes. A file system that hangs therefore stops
the agent from answering pings, and the master marks the agent unreachable.
"""

from __future__ import annotations

import contextlib
import math
import os
import tempfile
from pathlib import Path
from typing import Final

from agent.health.flags import HealthFlags
from mesos_py.base.human_units import format_size
from mesos_py.errors import HostNotReady

# The working directory of checks, under the work directory.
DIRECTORY: Final = "health"
# Results are removed only to keep this much free, so it must last a fast writer for some seconds.
MIN_FREE_BYTES: Final = 2 << 30
MIN_FREE_INODES: Final = 5000
# On a small disk, the default minimums are capped at this fraction of the capacity.
_DEFAULT_FRACTION: Final = 0.05
# A failing check passes again only at this multiple of the minimum, so that the agent's health does
# not flap.
_RECOVERY_FACTOR: Final = 1.1
_RESERVE_FILES: Final = 16
_RESERVE_FILE_BYTES: Final = 32 << 10


class Disk:
    """Checks that the work directory's file system is writable and has enough free space."""

    def __init__(self, work_dir: Path, flags: HealthFlags) -> None:
        """Read the minimum free space and inodes. Raises InvalidValue if the disk is too small."""
        self._work_dir = work_dir
        found = os.statvfs(work_dir)
        size = found.f_blocks * found.f_frsize
        self._min_bytes = _minimum("disk", flags.health_min_free_disk_bytes, MIN_FREE_BYTES, size)
        self._min_inodes = _minimum(
            "inodes", flags.health_min_free_inodes, MIN_FREE_INODES, found.f_files
        )
        self._short_of_bytes = self._short_of_inodes = self._has_reserve = False

    @property
    def is_short(self) -> bool:
        """Whether the last check found too little space or too few inodes."""
        return self._short_of_bytes or self._short_of_inodes

    def check_space(self) -> dict[str, str]:
        """Return the error messages of the `disk_space` and `inodes` checks, "" for success."""
        try:
            found = os.statvfs(self._work_dir)
        except OSError:
            return {}  # `check_writable` reports this error.
        free_bytes = found.f_bavail * found.f_frsize
        self._short_of_bytes = _is_below(free_bytes, self._min_bytes, self._short_of_bytes)
        self._short_of_inodes = _is_below(found.f_favail, self._min_inodes, self._short_of_inodes)
        space = f"the work directory has less than {format_size(self._min_bytes)} free"
        inodes = f"the work directory has fewer than {self._min_inodes} free inodes"
        return {
            "disk_space": space if self._short_of_bytes else "",
            "inodes": inodes if self._short_of_inodes else "",
        }

    def shortage(self) -> tuple[int, int]:
        """Return the bytes and inodes that must be freed for the checks to pass. Thread-safe."""
        try:
            found = os.statvfs(self._work_dir)
        except OSError:
            return 0, 0
        return (
            _lacking(found.f_bavail * found.f_frsize, self._min_bytes, self._short_of_bytes),
            _lacking(found.f_favail, self._min_inodes, self._short_of_inodes),
        )

    def check_writable(self, agent_id: str) -> str:
        """Write a file where sandboxes are created. Return the problem, or ""."""
        parent = self._work_dir
        try:
            (parent / DIRECTORY).mkdir(0o700, exist_ok=True)
            for part in ("agents", agent_id, "frameworks"):
                if not (parent / part).exists():
                    break
                parent /= part
            with tempfile.TemporaryFile(buffering=0, dir=parent) as file:
                file.write(b"\0")
        except OSError as error:
            return f"the work directory is not writable: {error.strerror}"
        return ""

    def keep_reserve(self) -> None:
        """Set aside the space and inodes that the agent needs to restart on a full disk."""
        if self._has_reserve or self.is_short:
            return
        with contextlib.suppress(OSError):
            for path in _reserve_files(self._work_dir):
                with path.open("ab") as file:
                    os.posix_fallocate(file.fileno(), 0, _RESERVE_FILE_BYTES)
            self._has_reserve = True

    def release_reserve(self) -> None:
        """Delete the placeholder files of `keep_reserve`, which frees their space and inodes."""
        for path in _reserve_files(self._work_dir):
            with contextlib.suppress(OSError):
                path.unlink()


def _reserve_files(work_dir: Path) -> list[Path]:
    return [work_dir / DIRECTORY / f"reserve-{number}" for number in range(_RESERVE_FILES)]


def _minimum(name: str, given: int | None, default: int, total: int) -> int:
    if given is None:
        return min(default, int(total * _DEFAULT_FRACTION))
    if given * _RECOVERY_FACTOR > total:
        reason = f"is too high for the work directory's file system, which has {total} in total"
        raise HostNotReady(f"health-min-free-{name}", given, reason)
    return given


def _lacking(free: int, minimum: int, was_below: bool) -> int:
    if not _is_below(free, minimum, was_below):
        return 0
    return math.ceil(minimum * _RECOVERY_FACTOR) - free


def _is_below(free: int, minimum: int, was_below: bool) -> bool:
    return free < minimum * (_RECOVERY_FACTOR if was_below else 1)
