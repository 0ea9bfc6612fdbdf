"""Helpers that find and kill the MapReduce processes of a test cluster."""

from __future__ import annotations

import os
import resource
import signal
from pathlib import Path
from typing import Final, Literal

import psutil

from tests.kit.cluster import Cluster, Daemon
from tests.kit.waiting import gone, until

Role = Literal["worker", "zygote", "attempt"]

_WORKER: Final = "frameworks.mapreduce.worker"
_ZYGOTE: Final = "frameworks.mapreduce.worker.zygote"


def found(cluster: Cluster, role: Role, agent: Daemon | None = None) -> list[int]:
    """Return the pids with this role on one agent or all. An attempt is a fork of its zygote."""
    beneath = cluster.directory if agent is None else agent.work_dir
    return [pid for pid in cluster.strays() if _role(pid, beneath) == role]


def killed(cluster: Cluster, role: Role, agent: Daemon | None = None) -> int:
    """Wait for a process with this role, kill it, and return its pid after it has exited."""
    until(lambda: found(cluster, role, agent))
    pid = found(cluster, role, agent)[0]
    os.kill(pid, signal.SIGKILL)
    until(lambda: gone(pid))
    return pid


def fill_disk(cluster: Cluster, agent: Daemon, left_bytes: int) -> None:
    """Simulate a full disk by limiting the file size of attempts. The agent must have a worker."""
    for pid in (*found(cluster, "zygote", agent), *found(cluster, "attempt", agent)):
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (left_bytes, left_bytes))


def _role(pid: int, beneath: Path) -> str:
    try:
        process = psutil.Process(pid)
        argv = process.cmdline()
        parent = process.parent()
        if not Path(process.cwd()).is_relative_to(beneath):
            return ""
        if _ZYGOTE in argv:
            forked = parent is not None and _ZYGOTE in parent.cmdline()
            return "attempt" if forked else "zygote"
    except psutil.Error:
        return ""
    return "worker" if _WORKER in argv else ""
