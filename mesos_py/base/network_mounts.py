"""Recognize directories on network file systems, which cannot share SQLite's WAL index."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import psutil

_NETWORK_TYPES: Final = frozenset(
    {"nfs", "nfs4", "cifs", "smb3", "ceph", "lustre", "gpfs", "beegfs", "afs", "9p"}
    | {"fuse.glusterfs", "fuse.sshfs", "fuse.ceph-fuse"}
)
_LOCAL_AUTOMOUNTS: Final = ("/proc/", "/boot", "/efi")


def network_file_system(path: Path) -> str | None:
    """Return the type of the file system that holds `path`, or None if it is local or unknown."""
    try:
        # A later mount hides an earlier one at the same place.
        types = {each.mountpoint: each.fstype for each in psutil.disk_partitions(all=True)}
    except OSError:
        return None
    real = Path(os.path.realpath(path))
    found = next((types[each] for each in map(str, (real, *real.parents)) if each in types), None)
    return found if found in _NETWORK_TYPES else None


def first_network_mount() -> str:
    """Return a place where this host mounts a network file system, or "" if there is none."""
    try:
        mounts = psutil.disk_partitions(all=True)
    except OSError:
        return ""
    for each in mounts:
        # The automounter shows a share's type only while the share is in use.
        is_automatic = each.fstype == "autofs" and not each.mountpoint.startswith(_LOCAL_AUTOMOUNTS)
        if is_automatic or each.fstype in _NETWORK_TYPES:
            return each.mountpoint
    return ""


def work_dir_warnings(work_dir: Path | None) -> list[str]:
    """Describe the risk of a work directory on a network file system."""
    if work_dir is None or (kind := network_file_system(work_dir)) is None:
        return []
    return [
        f"--work-dir: {work_dir} is on a network file system ({kind}); opening its SQLite files "
        "from another host can corrupt them, so prefer a local disk"
    ]
