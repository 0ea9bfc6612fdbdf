"""Access to this machine's real cgroup hierarchies, confined to one group for the test run."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from agent.isolation.cgroups.files import MOUNTINFO
from mesos_py.host.cgroup_mounts import mounts_of

# Unique to this test run.
ROOT: Final = f"mesos_py_test_{os.getpid()}"
FLAGS: Final = {"cgroups_root": ROOT}


def missing_prerequisite() -> str | None:
    """Return the prerequisite that this machine lacks for these tests, or None."""
    if os.geteuid() != 0:
        return "root"
    mounts = mounts_of(MOUNTINFO.read_text())
    v1 = {name for mount in mounts for name in mount.controllers}
    for mount in mounts:
        if mount.version == 2:
            v1 |= set(Path(mount.point, "cgroup.controllers").read_text().split())
    missing = {"cpu", "memory", "pids"} - v1
    return f"cgroup controllers {', '.join(sorted(missing))}" if missing else None


def groups_named(part: str) -> list[str]:
    """Return the cgroups of this test run that have `part` as a path component."""
    return sorted(path for path in _walk() if part in path.split("/"))


def _walk() -> Iterator[str]:
    """Yield the cgroups. Unlike Path.glob, os.walk tolerates concurrent removal."""
    for mount in mounts_of(MOUNTINFO.read_text()):
        for path, _, _ in os.walk(f"{mount.point}/{ROOT}", topdown=False):
            yield path


def remove_all() -> list[str]:
    """Remove all cgroups of this test run and return their paths."""
    found = list(_walk())
    for path in found:
        with contextlib.suppress(OSError):
            Path(path).rmdir()
    return found


def all_groups() -> list[str]:
    """Return all cgroups of this test run."""
    return groups_named(ROOT)


def uses_v1() -> bool:
    return any("memory" in mount.controllers for mount in mounts_of(MOUNTINFO.read_text()))
