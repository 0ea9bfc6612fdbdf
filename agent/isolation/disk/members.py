"""Find the processes of containers, sharing one scan of /proc among all containers."""

from __future__ import annotations

import contextlib
import re
import time
from collections import defaultdict
from pathlib import Path
from typing import Final

import psutil

from agent.isolation.disk.poll_interval import IDLE_RATIO
from agent.os_level.processes import marked_container
from mesos_py.base.procfs import read_file, stat_fields

_MIN_REUSE_S: Final = 0.5


class _Scan:
    def __init__(self) -> None:
        began_s = time.thread_time()
        # Maps a pid to its children and to the members of the session that it leads.
        self.followers: dict[int, list[int]] = defaultdict(list)
        # Maps (uid, name) to pids. The name is the container ID in a process's environment, or a
        # component of its cgroup path.
        self.named: dict[tuple[int, str], list[int]] = defaultdict(list)
        for pid in psutil.pids():
            with contextlib.suppress(OSError, IndexError):  # The process has exited.
                self._add(pid)
        reuse_s = max(_MIN_REUSE_S, (time.thread_time() - began_s) * IDLE_RATIO)
        self.expires_s = time.monotonic() + reuse_s

    def _add(self, pid: int) -> None:
        fields = stat_fields(pid)
        for leader in {int(fields[1]), int(fields[3])}:
            self.followers[leader].append(pid)
        uid = Path(f"/proc/{pid}").stat().st_uid
        groups = re.findall(r"/([^/\n]+)", read_file(f"/proc/{pid}/cgroup").decode("latin-1"))
        # A probe or nested container has an ID of the form PARENT.SUFFIX, and counts toward its
        # parent container.
        for name in {marked_container(pid).partition(".")[0], *groups}:
            self.named[uid, name].append(pid)


class Members:
    """Finds a container's processes in a cached scan of /proc. Thread-safe."""

    def __init__(self) -> None:
        self._scan: _Scan | None = None

    def of(self, container_id: str, leader: int, uid: int) -> set[int]:
        """Return a container's pids, given its main process `leader` and its user `uid`."""
        scan = self._scan
        if scan is None or time.monotonic() > scan.expires_s:
            scan = self._scan = _Scan()
        # Match the uid too, because any user's process can put this container's ID in its
        # environment.
        pending = [leader, *scan.named.get((uid, container_id), ())]
        found: set[int] = set()
        while pending:
            if (pid := pending.pop()) not in found:
                found.add(pid)
                pending += scan.followers.get(pid, ())
        return found
