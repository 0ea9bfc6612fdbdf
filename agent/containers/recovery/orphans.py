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

from agent.containers.os_level.processes import (
    UNSURE_RETRY_S,
    Processes,
    children,
    container_of,
    leads_session,
    start_ticks,
)
from agent.containers.recovery import pidfd_watcher
from agent.containers.recovery.reconcile import UNSEEN
from agent.core.state.records import Exit

# How long to wait for an exec, which normally takes about a millisecond.
_EXEC_S: Final = 0.1


class Strays:
    """Watches containers that have no warden. Must run on the main thread's event loop.

    `ended` is called for each container that exits, and `told` after each batch.
    """

    def __init__(self, ended: Callable[[str, Exit], None], told: Callable[[], None]) -> None:
        self._ended = ended
        self._told = told
        self._orphans = Processes(shared=True)
        self._adrift = pidfd_watcher.Adrift(self._adrift_ended)
        self._look_again: asyncio.TimerHandle | None = None
        self._changed = asyncio.Event()

    def __len__(self) -> int:
        return len(self._orphans) + len(self._adrift)

    def __contains__(self, container_id: str) -> bool:
        return container_id in self._orphans or container_id in self._adrift

    def add_child(self, container_id: str, pid: int) -> None:
        """Track a container that was reparented to this process. Call `reap` afterwards."""
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self.reap)
        self._orphans.add(container_id, pid)

    def add_adrift(self, container_id: str, found: pidfd_watcher.Found) -> None:
        self._adrift.add(container_id, found)

    def end_child(self, container_id: str, pid: int) -> None:
        """Kill and reap a container that was reparented to this process. `pid` is 0 if unknown."""
        found = just_started(container_id)
        if found is None and pid in children() and leads_session(pid) and not container_of(pid):
            # The process removed the container id from its environment.
            found = pid
        if found or pid:
            self.add_child(container_id, found or pid)
        if found:
            self.signal(container_id, signal.SIGKILL)

    def end_adrift(self, container_id: str, _pid: int) -> None:
        """Find and kill a container that is not a child of this process."""
        if found := pidfd_watcher.find(container_id, None, 0):
            self.add_adrift(container_id, found)
            self.signal(container_id, signal.SIGKILL)

    def signal(self, container_id: str, number: int) -> None:
        self._orphans.signal(container_id, number)
        self._adrift.signal(container_id, number)

    def kill_all(self) -> None:
        """Kill all tracked containers, including nested ones."""
        for container_id in [*(each for each, _ in self._orphans.running()), *self._adrift.ids()]:
            self.signal(container_id, signal.SIGKILL)

    def reap(self) -> None:
        for container_id, status in self._orphans.reap():
            self._ended(container_id, Exit(status, UNSEEN if status is None else ""))
        if self._orphans.unsure and self._look_again is None:
            loop = asyncio.get_running_loop()
            self._look_again = loop.call_later(UNSURE_RETRY_S, self._reap_again)
        self._changed.set()
        self._told()

    async def all_gone(self) -> None:
        while len(self):
            self._changed.clear()
            await self._changed.wait()

    def leave(self) -> None:
        """Stop watching and leave the containers running."""
        self._adrift.close()

    def _reap_again(self) -> None:
        self._look_again = None
        self.reap()

    def _adrift_ended(self, container_id: str) -> None:
        self._ended(container_id, Exit(None, UNSEEN))
        self._changed.set()
        self._told()


def just_started(container_id: str) -> int | None:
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
        time.sleep(UNSURE_RETRY_S)
    if pid is None and (found := pidfd_watcher.find(container_id, None, 0)) is not None:
        pid = found.pid
    return pid
