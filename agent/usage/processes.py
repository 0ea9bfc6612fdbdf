"""Fallback usage measurement from /proc, for containers that no isolator measures.

One on-demand scan of the host's processes covers all containers. Exited processes are not counted,
so cumulative values can decrease.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping
from typing import Final

import psutil

from agent.os_level.processes import marked_container

# Statistics that are available for every running container.
BASICS: Final = frozenset({"cpu_user_seconds", "cpu_system_seconds", "memory_rss_bytes", "pids"})


def sample(leaders: Mapping[str, int]) -> dict[str, dict[str, float]]:
    """Return usage by container id, given each container's main pid."""
    found: dict[str, list[int]] = {container_id: [] for container_id in leaders}
    by_session = {pid: container_id for container_id, pid in leaders.items()}
    for pid in psutil.pids():
        container_id = _owner(pid, by_session, leaders)
        if container_id is not None:
            found[container_id].append(pid)
    return {container_id: total(pids) for container_id, pids in found.items() if pids}


def _owner(pid: int, by_session: Mapping[int, str], known: Mapping[str, int]) -> str | None:
    """Return the container that a process belongs to, by session or else by environment."""
    try:
        container_id = by_session.get(os.getsid(pid))
    except ProcessLookupError, PermissionError:
        return None
    if container_id is None:
        # A probe's id starts with its container's id.
        container_id = marked_container(pid).partition(".")[0]
    return container_id if container_id in known else None


def total(pids: Iterable[int]) -> dict[str, float]:
    """Sum the usage of the given processes, skipping any that have exited."""
    sums: dict[str, float] = dict.fromkeys((*BASICS, "memory_bytes"), 0.0)
    for pid in pids:
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            with process.oneshot():
                times, memory_bytes = process.cpu_times(), process.memory_info().rss
                # Include children that have been reaped.
                sums["cpu_user_seconds"] += times.user + times.children_user
                sums["cpu_system_seconds"] += times.system + times.children_system
                sums["memory_rss_bytes"] += memory_bytes
                sums["memory_bytes"] += memory_bytes
                sums["pids"] += 1
                _add_io(sums, process)
    return sums


def _add_io(sums: dict[str, float], process: psutil.Process) -> None:
    try:
        io = process.io_counters()
    except psutil.Error, NotImplementedError, OSError:
        return  # permission denied, or no I/O accounting in this kernel
    for name, value in (
        ("io_read_bytes", io.read_bytes),
        ("io_write_bytes", io.write_bytes),
        ("io_reads", io.read_count),
        ("io_writes", io.write_count),
    ):
        sums[name] = sums.get(name, 0.0) + value
