"""A temporary parent cgroup for the benchmark's agents."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from agent.isolation.cgroups.files import MOUNTINFO
from bench.processes import BenchFailed
from mesos_py.host.cgroup_mounts import mounts_of


@contextlib.contextmanager
def bench_root() -> Iterator[str]:
    """Yield a name for --cgroups-root and remove its cgroups on exit."""
    if os.geteuid() != 0:
        raise BenchFailed("cgroups require root")
    name = f"mesos_py_bench_{os.getpid()}"
    try:
        yield name
    finally:
        for mount in mounts_of(MOUNTINFO.read_text()):
            for path, _, _ in os.walk(f"{mount.point}/{name}", topdown=False):
                with contextlib.suppress(OSError):
                    Path(path).rmdir()
