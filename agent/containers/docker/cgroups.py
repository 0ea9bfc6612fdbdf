"""Cleanup of the agent's parent cgroup, which dockerd creates but never removes."""

from __future__ import annotations

import contextlib
from pathlib import Path

_MOUNTS = Path("/proc/self/mountinfo")


def hierarchies(mounts: str) -> list[Path]:
    """Return the cgroup v1 and v2 mount points listed in mountinfo text."""
    found = []
    for line in mounts.splitlines():
        before, _, after = line.partition(" - ")
        if after.startswith(("cgroup ", "cgroup2 ")):
            found.append(Path(before.split()[4]))
    return found


def remove_parent(parent: str | None) -> None:
    """Remove the cgroup `parent` and the cgroup above it, if they are empty."""
    if parent is None or parent.endswith(".slice"):
        return  # systemd removes its own slices
    own = Path(parent.lstrip("/"))
    for hierarchy in hierarchies(_MOUNTS.read_text()):
        # The cgroup may be missing, busy or not writable.
        with contextlib.suppress(OSError):
            (hierarchy / own).rmdir()
            (hierarchy / own.parent).rmdir()
