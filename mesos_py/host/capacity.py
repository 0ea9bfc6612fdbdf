"""Compute the CPUs and memory available to this process, from its CPU affinity and cgroups."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from mesos_py.host.cgroup_mounts import choose_mounts, lineage, mounts_of, own_groups


class Capacity(NamedTuple):
    """An amount of CPU and memory. `cpus` can be fractional under a CFS quota."""

    cpus: float
    mem_bytes: int


def own_cgroups() -> list[str]:
    """Return the directories of the cgroups that limit this process's CPU time and memory."""
    own = own_groups(_read("/proc/self/cgroup"))
    mounts = choose_mounts(mounts_of(_read("/proc/self/mountinfo")), own)
    return [*lineage(mounts, own, "cpu"), *lineage(mounts, own, "memory")]


def capacity(cgroups: Iterable[str]) -> Capacity:
    """Return the CPUs and memory that this process's affinity mask and all `cgroups` allow."""
    cpus: float = len(os.sched_getaffinity(0))
    mem_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    for path in cgroups:
        # An unlimited value is written as "max" on v2, and as -1 or a huge number on v1.
        quota = _words(path, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us")
        if len(quota) == 2 and quota[0].isdigit():
            cpus = min(cpus, int(quota[0]) / int(quota[1]))
        limits = _words(path, "memory.max", "memory.high", "memory.limit_in_bytes")
        mem_bytes = min([mem_bytes, *(int(each) for each in limits if each.isdigit())])
    return Capacity(cpus, mem_bytes)


def _words(directory: str, *names: str) -> list[str]:
    return [word for name in names for word in _read(f"{directory}/{name}").split()]


def _read(path: str) -> str:
    try:
        return Path(path).read_text(errors="surrogateescape")
    except OSError:
        return ""
