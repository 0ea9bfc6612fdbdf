"""Detection of logs that still lack a part of a task's output, because the disk is full.

The task's end is not held back for that output. Only an ended task's sandbox can be collected, so
a task that had filled the disk itself would wait forever. Readers of its logs get an error instead.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import Final

from agent.core.state.records import SandboxLocation
from agent.os_level import log_pipes
from mesos_py.model.task_output import UNWRITTEN

REASON: Final = UNWRITTEN
# When the disk has room again, the task's end can be reported before the next retry of the write.
_RETRIES: Final = 8


def is_unwritten(work_dir: str, location: SandboxLocation | None, name: str) -> bool:
    """Return whether some of a task's output waits to be written to its log `name`."""
    if location is None or not location.sandbox:
        return False
    try:
        pipe = os.lstat(f"{work_dir}/{log_pipes.path_of(location.sandbox[-1], name)}")
    except OSError:
        return False
    return location.ended or bool(pipe.st_mode & log_pipes.STALLED)


async def wait_briefly(is_waiting: Callable[[], bool]) -> bool:
    """Give the warden time for a few retries, and return whether the output still waits."""
    for _ in range(_RETRIES):
        if not is_waiting():
            return False
        await asyncio.sleep(log_pipes.RETRY_S)
    return is_waiting()
