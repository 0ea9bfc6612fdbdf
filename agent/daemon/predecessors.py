"""Refuse to start while an earlier agent's tasks run here and this agent cannot recover them.

For example, an agent is stopped and then started with another `--work-dir`. The master would
replace the old agent, which has the same address, and start its tasks a second time.
"""

from __future__ import annotations

import contextlib
import time
from pathlib import Path
from typing import Final

from agent.checkpoint.store import peek_agent
from agent.containers.warden.census import FoundWarden, find_wardens
from agent.containers.warden.client import attach
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.errors import HostNotReady
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent")

# A warden kills its tasks within about a second once its work directory is wiped.
_WIPE_TIMEOUT_S: Final = 3.0
_POLL_S: Final = 0.1


def require_no_abandoned_tasks(work_dir: Path, info: pb.AgentInfo) -> None:
    """Raise HostNotReady if an earlier agent with this address or ID has left tasks. Blocks.

    The error is temporary, so a service manager starts the agent once the tasks have ended.
    """
    if not (wardens := find_wardens()):
        return
    own_pid = _own_warden_pid(work_dir)
    for warden in wardens:
        if warden.process.pid != own_pid and (problem := _problem(warden, work_dir, info)):
            raise HostNotReady("work-dir", str(work_dir), problem)


def _own_warden_pid(work_dir: Path) -> int | None:
    if (attached := attach(str(work_dir))) is None:
        return None
    attached.link.close()
    return attached.pid


def _problem(warden: FoundWarden, work_dir: Path, info: pb.AgentInfo) -> str | None:
    """Return why another warden keeps this agent from starting, or None if it does not."""
    pid, old_dir = warden.process.pid, warden.work_dir
    cleanup = f"end them by running the agent once with `--work-dir {old_dir} --recover cleanup`"
    if _is_same_directory(old_dir, work_dir):
        # The warden's socket is not in this directory, so the directory has been replaced.
        if _tasks_end(warden):
            return None
        return (
            f"was wiped or replaced while an earlier agent's tasks still run (warden process "
            f"{pid}), and they would run twice. Move the original directory back to keep the "
            f"tasks, or {cleanup}"
        )
    if (earlier := peek_agent(old_dir)) is None:
        # The address is unknown, and an unrelated agent must not be kept from starting.
        if warden.has_tasks():
            log.warning("tasks of an unknown agent are still running", warden=pid, work_dir=old_dir)
        return None
    if not _is_succeeded(earlier, work_dir, info) or _has_agent(old_dir) or not warden.has_tasks():
        return None
    return (
        f"cannot be used yet: this agent ran in {old_dir} before, and its tasks still run there "
        f"(warden process {pid}). Start the agent with `--work-dir {old_dir}` to keep the tasks, "
        f"or {cleanup}"
    )


def _is_succeeded(earlier: pb.AgentInfo, work_dir: Path, info: pb.AgentInfo) -> bool:
    """Return whether the master would take this agent for the successor of `earlier`."""
    if (earlier.hostname, earlier.ip, earlier.port) == (info.hostname, info.ip, info.port):
        return True
    # A copy of the directory has the ID but cannot reach the warden, which would kill the tasks
    # after the recovery timeout.
    own = peek_agent(work_dir)
    return own is not None and own.id == earlier.id


def _is_same_directory(first: Path, second: Path) -> bool:
    with contextlib.suppress(OSError):
        return first.samefile(second)
    return False


def _has_agent(work_dir: Path) -> bool:
    with contextlib.suppress(OSError):
        return DirectoryLock.is_held(work_dir)
    return False


def _tasks_end(warden: FoundWarden) -> bool:
    """Give a warden time to notice a wipe, and return whether its tasks have ended."""
    deadline_s = time.monotonic() + _WIPE_TIMEOUT_S
    while warden.has_tasks():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(_POLL_S)
    return True
