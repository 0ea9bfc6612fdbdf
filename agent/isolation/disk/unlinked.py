"""Measure the deleted files that a container's processes keep open or mapped.

psutil is of no use here: it omits deleted files from `open_files`, and inodes from `memory_maps`.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from agent.isolation.disk.walk import BLOCK
from agent.os_level import sandbox
from mesos_py.base.procfs import read_file

_DELETED: Final = " (deleted)"
# A line of /proc/PID/maps: start, end, permissions, major, minor, inode and path.
_MAPPING: Final = r"(?m)^(\w+)-(\w+) (\S+) \w+ (\w+):(\w+) (\d+) +(/.*) \(deleted\)$"
_MAPPING_WITH_RSS: Final = _MAPPING + r"(?:\n.*)*?\nRss: +(\d+) kB"


@dataclass(frozen=True)
class Ownership:
    """The criteria for charging a deleted file to a container.

    A file counts if it was in one of `directories` or in the image's writable layer, or if the
    container's user owns it and has it open for writing. These rules exclude a system library that
    was replaced while the task had it loaded.
    """

    # The `st_dev` of the work directory's file system.
    device: int
    uid: int
    # The container's own directories, as its processes see them. Each is an absolute path that ends
    # with a slash.
    directories: tuple[str, ...]
    has_overlay: bool = False


def unlinked_files(pids: Iterable[int], own: Ownership) -> dict[int, int]:
    """Return the allocated bytes of each deleted file that the processes hold, by inode."""
    sizes: dict[int, int] = {}
    for pid in pids:
        with contextlib.suppress(OSError):  # The process has exited or cannot be inspected.
            process = _Process(pid, own, sizes)
            process.add_open_files()
            process.add_mapped_files()
    return sizes


class _Process:
    def __init__(self, pid: int, own: Ownership, sizes: dict[int, int]) -> None:
        self._proc = Path(f"/proc/{pid}")
        self._own = own
        self._sizes = sizes

    def add_open_files(self) -> None:
        for link in (self._proc / "fd").iterdir():
            with contextlib.suppress(OSError):
                # Compare the name first, because stat can hang on a network file system.
                if (name := str(link.readlink())).endswith(_DELETED):
                    self._add(link, name)

    def add_mapped_files(self) -> None:
        for start, end, *_, name in re.findall(_MAPPING, self._read("maps")):
            try:
                self._add(self._proc / f"map_files/{int(start, 16):x}-{int(end, 16):x}", name)
            except PermissionError:
                self._estimate_mapped_files()
                return
            except OSError:
                continue  # The file has been unmapped in the meantime.

    def _estimate_mapped_files(self) -> None:
        """Estimate the sizes of deleted, memory-mapped files from their resident pages.

        Only root may stat a mapped file, and the mapping's length would overstate a sparse file.
        """
        resident: dict[int, int] = {}
        for mapping in re.findall(_MAPPING_WITH_RSS, self._read("smaps")):
            _, _, mode, major, minor, inode, name, rss_kb = mapping
            is_own = mode.endswith("s") and ("w" in mode or name.startswith(self._own.directories))
            if is_own and os.makedev(int(major, 16), int(minor, 16)) == self._own.device:
                resident[int(inode)] = max(resident.get(int(inode), 0), int(rss_kb) * 1024)
        for number, size in resident.items():
            self._sizes[number] = max(self._sizes.get(number, 0), size)

    def _add(self, link: Path, name: str) -> None:
        found = link.stat()
        if not found.st_nlink and stat.S_ISREG(found.st_mode) and self._is_own(link, name, found):
            self._sizes[found.st_ino] = found.st_blocks * BLOCK

    def _is_own(self, link: Path, name: str, found: os.stat_result) -> bool:
        own = self._own
        if found.st_dev != own.device:
            # Compare mount IDs to recognize a file in the container's overlay, because the file's
            # `st_dev` depends on where the layers are stored.
            root = self._proc / "root"
            return own.has_overlay and _mount_id(link) == _mount_id(root) != _mount_id(Path("/"))
        if name.startswith(own.directories):
            return True
        # The file's symlink in /proc has its write bit set if the file was opened for writing.
        is_written = bool(link.lstat().st_mode & stat.S_IWUSR)
        return is_written and found.st_uid in (own.uid, self._proc.stat().st_uid)

    def _read(self, name: str) -> str:
        return os.fsdecode(read_file(f"{self._proc}/{name}"))


def _mount_id(path: Path) -> bytes:
    with sandbox.closing(os.open(path, os.O_PATH)) as fd:
        return read_file(f"/proc/self/fdinfo/{fd}").partition(b"mnt_id:")[2].split()[0]
