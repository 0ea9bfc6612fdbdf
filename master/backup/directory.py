"""A directory of rotating backups. All functions block, and raise OSError."""

from __future__ import annotations

import contextlib
import re
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from master.backup import file
from mesos_py.base.human_units import format_size
from mesos_py.errors import InvalidValue, Refused
from mesos_py.telemetry import logs
from mesos_py.v1.backup_pb2 import Header

log = logs.get("master.backup")

# Backups leave a tenth of the disk free, or this many bytes if that is less.
MAX_RESERVE_BYTES: Final = 5 << 30
# Backups are ordered by the sequence number in their name, not the timestamp, because the clock can
# jump.
_NAME: Final = re.compile(r"registry-(\d+)-\d{8}T\d{6}Z\.backup")


def headers(directory: Path) -> dict[Path, Header]:
    """Return the readable backups, oldest first."""
    found = {}
    for _, path in _numbered(directory):
        with contextlib.suppress(InvalidValue, OSError), path.open("rb") as opened:
            found[path] = file.read_header(opened, str(path))
    return found


def add(directory: Path, header: Header, size: int, chunks: Iterator[bytes], keep: int) -> Path:
    """Write a backup and rotate out older ones. Raises Refused if disk space is too low."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    for leftover in directory.glob(f".registry-*.backup.*{file.PARTIAL}"):
        leftover.unlink()
    number = 1 + max((number for number, _ in _numbered(directory)), default=0)
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(header.time.nanoseconds // 10**9))
    path = directory / f"registry-{number:06}-{stamp}.backup"
    older = [each for each, old in headers(directory).items() if _supersedes(header, old)]
    # Never delete the newest existing backup to make space, because the new backup may still fail.
    _make_room(directory, size, older[:-1])
    file.write(path, chunks)
    for each in [*older, path][:-keep]:
        each.unlink(missing_ok=True)
    return path


def _supersedes(new: Header, old: Header) -> bool:
    """Return whether the backup `new` allows `old` to be deleted.

    A backup taken after the registry was lost must not replace the backups from before the loss.
    """
    return new.cluster_id == old.cluster_id and (new.jobs > 0 or old.jobs == 0)


def _make_room(directory: Path, size: int, expendable: list[Path]) -> None:
    disk = shutil.disk_usage(directory)
    reserve = min(disk.total // 10, MAX_RESERVE_BYTES)
    lacking = size + reserve - disk.free
    if lacking > sum(each.stat().st_size for each in expendable):
        raise Refused(
            f"a backup of {format_size(size)} would leave less than {format_size(reserve)} "
            f"free in {directory}"
        )
    for each in expendable:
        if lacking > 0:
            lacking -= each.stat().st_size
            each.unlink()
            log.warning("deleted a backup early, because the disk is nearly full", path=str(each))


def _numbered(directory: Path) -> list[tuple[int, Path]]:
    matches = ((_NAME.fullmatch(path.name), path) for path in directory.glob("registry-*"))
    return sorted((int(match[1]), path) for match, path in matches if match)
