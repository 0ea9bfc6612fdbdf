"""The limits that a root agent enforces by default, and that `mesos-py setup` writes."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

# The isolator that limits CPU time, memory and processes.
ISOLATOR: Final = "cgroups"
MIN_PIDS: Final = 4096
_PIDS_PER_CORE: Final = 512


def default_pids_limit(root: Path = Path("/")) -> int:
    """Return the number of processes and threads to allow each task on the host at `root`.

    The limit follows the host's cores and not the task's CPUs, because many libraries start a
    thread for each core that they see. A fork bomb must still leave most process IDs free.
    """
    files = (root / "proc/sys/kernel" / name for name in ("pid_max", "threads-max"))
    pool = min(int(each.read_text()) if each.exists() else 0 for each in files)
    return max(MIN_PIDS, min(_PIDS_PER_CORE * (os.cpu_count() or 1), pool // 8))
