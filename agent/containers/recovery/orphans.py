"""Supervision of containers whose warden has died.

If this process started the warden, the containers are reparented to it and their wait status is
available. If a previous agent run did, they are reparented to init and watched by pidfd.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Callable
from typing import Final

from agent.containers.recovery import pidfd_watcher
from agent.containers.recovery.reconcile import EXIT_UNOBSERVED
from agent.core.state.records import Exit
from agent.os_level.output_filters import spare_filters
from agent.os_level.processes import (
    IDENTIFY_RETRY_S,
    Processes,
    children,
    container_of,
    leads_session,
)
from mesos_py.base.procfs import start_ticks

# How long to wait for an exec, which normally takes about a millisecond.
_EXEC_S: Final = 0.1


class Orphans:
    """Watches containers that have no warden. Must run on the main thread's event loop.

    `ended` is called for each container that exits, and `flush` after each batch.
    """

    def __init__(
        self, work_dir: str, ended: Callable[[str, Exit], None], flush: Callable[[], None]
    ) -> None:
        self._ended = ended
        self._flush = flush
        self._orphans = Processes(shared=True, sparing=lambda each: spare_filters(work_dir, each))
        self._detached = pidfd_watcher.PidfdWatcher(self._detached_exited)
        self._retry: asyncio.TimerHandle | None = None
        self._changed = asyncio.Event()

    def __len__(self) -> int:
        return len(self._orphans) + len(self._detached)

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._orphans or container_id in self._detached

    def add_child(self, container_id: str, pid: int) -> None:
        """Track a container that was reparented to this process. Call `reap` afterwards."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self.reap)
        self._orphans.add(container_id, pid)

    def add_detached(self, container_id: str, found: pidfd_watcher.LiveProcess) -> None:
        self._detached.add(container_id, found)

    def kill_child(self, container_id: str, pid: int) -> None:
        """Kill and reap a container that was reparented to this process. `pid` is 0 if unknown."""
        found = find_started_pid(container_id)
        if found is None and pid in children() and leads_session(pid) and not container_of(pid):
            # The process removed the container id from its environment.
            found = pid
        if found or pid:
            self.add_child(container_id, found or pid)
        if found:
            self.signal(container_id, signal.SIGKILL)

    def kill_detached(self, container_id: str, _pid: int) -> None:
        """Find and kill a container that is not a child of this process."""
        if found := pidfd_watcher.find(container_id, None, 0):
            self.add_detached(container_id, found)
            self.signal(container_id, signal.SIGKILL)

    def signal(self, container_id: str, number: int) -> None:
        self._orphans.signal(container_id, number)
        self._detached.signal(container_id, number)

    def spare(self, container_id: str) -> None:
        """Start a container's grace period without sending a signal.

        If the main process then exits, the container's other processes keep running until SIGKILL
        is requested.
        """
        self._orphans.spare(container_id)
        self._detached.spare(container_id)

    def kill_all(self) -> None:
        """Kill all tracked containers, including nested ones."""
        for container_id in [*(each for each, _ in self._orphans.running()), *self._detached.ids()]:
            self.signal(container_id, signal.SIGKILL)

    def reap(self) -> None:
        for container_id, status, _ in self._orphans.reap():
            self._ended(container_id, _exit_of(status))
        if (delay_s := self._orphans.rescan_s) is not None and self._retry is None:
            loop = asyncio.get_running_loop()
            self._retry = loop.call_later(delay_s, self._reap_again)
        self._changed.set()
        self._flush()

    async def wait_empty(self) -> None:
        while len(self):
            self._changed.clear()
            await self._changed.wait()

    def detach(self) -> None:
        """Stop watching and leave the containers running."""
        self._detached.close()

    def _reap_again(self) -> None:
        self._retry = None
        self.reap()

    def _detached_exited(self, container_id: str, status: int | None) -> None:
        self._ended(container_id, _exit_of(status))
        self._changed.set()
        self._flush()


def _exit_of(status: int | None) -> Exit:
    return Exit(status, EXIT_UNOBSERVED if status is None else "")


def find_started_pid(container_id: str) -> int | None:
    """Return the pid of a container that the warden was starting when it died, or None.

    Blocks briefly if a candidate process is in the middle of an exec.
    """
    until_s = time.monotonic() + _EXEC_S
    while True:
        leaders = {pid: container_of(pid) for pid in children() if leads_session(pid)}
        pid = next((pid for pid, marked in leaders.items() if marked == container_id), None)
        unsure = any(marked is None and start_ticks(pid) for pid, marked in leaders.items())
        if pid is not None or not unsure or time.monotonic() > until_s:
            break
        time.sleep(IDENTIFY_RETRY_S)
    if pid is None and (found := pidfd_watcher.find(container_id, None, 0)) is not None:
        pid = found.pid
    return pid
