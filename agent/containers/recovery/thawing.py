"""Thaw the tasks that an agent of 0.4.0 froze in order to lend their CPUs."""

from __future__ import annotations

import contextlib
import signal
from pathlib import Path

from agent.containers.recovery import pidfd_watcher
from agent.core.state.records import Executor
from agent.isolation.cgroups.files import MOUNTINFO, Group
from agent.isolation.cgroups.teardown import CgroupKiller
from agent.os_level.signalling.process_facts import pending_signals
from agent.os_level.signalling.targets import send_quietly
from agent.os_level.stopping import Process, ProcessTable, is_stopped
from mesos_py.host.cgroup_mounts import choose_mounts, lineage, mounts_of, own_groups


def thaw(executor: Executor) -> None:
    """Undo the cgroup freezer or SIGSTOP. A task that is not frozen is left alone. Blocks."""
    container_id, pid, ticks = executor.container_id, executor.pid, executor.start_ticks
    if pid is None or (live := pidfd_watcher.find(container_id, pid, ticks)) is None:
        return
    # During a graceful stop, the warden suspends shells on purpose.
    if not executor.terminating:
        found = ProcessTable().generations(container_id, pid, ticks, {})
        # Children continue before their parents, so that no parent finds a stopped child.
        for generation in reversed(found) if found and any(map(_was_stopped, found[0])) else ():
            for process in generation:
                send_quietly(process, signal.SIGCONT)
    thaw_cgroup(container_id, live.pid)


def _was_stopped(process: Process) -> bool:
    """Return whether a process got SIGSTOP, even if the signal has not taken effect yet.

    A process that is inside vfork only stops after its child has called exec. If the child was
    stopped too, the parent's signal stays pending for good.
    """
    return signal.SIGSTOP in pending_signals(process) or is_stopped(process)


def thaw_cgroup(container_id: str, pid: int) -> bool:
    """Thaw the cgroup of a container's process. Return False if the agent created none. Blocks."""
    # Read the cgroup from /proc, because the agent's flags may have changed since the launch.
    paths: list[tuple[int, str]] = []
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        groups = own_groups(Path(f"/proc/{pid}/cgroup").read_text())
        mounts = choose_mounts(mounts_of(MOUNTINFO.read_text()), groups)
        for version, key in (1, "freezer"), (2, ""):
            found = lineage(mounts, groups, key) if key in mounts else ()
            paths += [(version, each) for each in found if container_id in Path(each).name]
    for version, path in paths:
        CgroupKiller(version).thaw(Group(path))
    return bool(paths)
