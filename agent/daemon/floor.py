"""The version floor: refuse to start while tasks depend on a release below `OLDEST_PEER`.

The checks run before any store is migrated, so the previous release can be started again.
"""

from __future__ import annotations

import select
from pathlib import Path
from typing import Final

from agent.checkpoint import migrate
from agent.containers.warden import protocol
from agent.containers.warden.client import Attached, attach
from agent.os_level.sandbox import closing
from mesos_py.base import syscalls
from mesos_py.errors import InvalidValue
from mesos_py.version import OLDEST_PEER

_EXIT_TIMEOUT_S: Final = 10.0


def require_supported_warden(work_dir: Path) -> None:
    """Raise InvalidValue if a warden that is too old still has tasks. Blocks."""
    if (warden := attach(str(work_dir))) is None:
        return
    # A warden keeps its tasks and their results when an agent disconnects.
    warden.link.close()
    if warden.version >= protocol.OLDEST_VERSION:
        return
    if any(message[0] == "have" for message in warden.messages) or not _exits(warden):
        raise _refusal(work_dir, f"has tasks under a warden (process {warden.pid}) of")


def require_no_frozen_tasks(work_dir: Path) -> None:
    """Raise InvalidValue if a task may be frozen, which can outlast its warden. Blocks."""
    if migrate.may_have_frozen_tasks(work_dir):
        raise _refusal(work_dir, "has tasks that were paused by")


def _exits(warden: Attached) -> bool:
    """Wait for a warden without tasks to save its results and exit, and return whether it has."""
    try:
        with closing(syscalls.pidfd_open(warden.pid)) as pidfd:
            return bool(select.select([pidfd], [], [], _EXIT_TIMEOUT_S)[0])
    except ProcessLookupError:
        return True


def _refusal(work_dir: Path, problem: str) -> InvalidValue:
    reason = (
        f"{problem} a release older than {OLDEST_PEER}; nothing was changed. Start the previous "
        "release of the agent again before --recovery-timeout has passed, wait until its tasks "
        "have ended (see `mesos-py drain`), and then upgrade. `--recover cleanup` kills the tasks "
        "instead"
    )
    return InvalidValue("work-dir", str(work_dir), reason)
