"""The choice of a freezer for each container: Docker, a cgroup, or else signals."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from agent.containers.pausing.cgroup_freezer import find_freezer
from agent.containers.pausing.freezer import Freezer
from agent.containers.pausing.signal_freezer import ProcessTables, SignalFreezer
from agent.containers.recovery import pidfd_watcher
from agent.core.state.agent_state import AgentState

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher


class Freezers:
    """Selects the `Freezer` for each container.

    A runc container runs in its task's cgroup, so it is frozen like a host process.
    """

    def __init__(self, state: AgentState, docker: DockerLauncher | None) -> None:
        self._state = state
        self._docker = docker
        self._tables = ProcessTables()

    async def find(self, container_id: str) -> Freezer | None:
        """Return a container's freezer, or None if the container has exited."""
        if self._docker is not None and container_id in self._docker:
            return self._docker.freezer(container_id)
        executor = self._state.containers.get(container_id)
        if executor is None or executor.pid is None:
            return None
        pid, ticks = executor.pid, executor.start_ticks
        live = await asyncio.to_thread(pidfd_watcher.find, container_id, pid, ticks)
        if live is None:
            return None
        cgroup = await asyncio.to_thread(find_freezer, live.pid, container_id)
        return cgroup or SignalFreezer(self._tables, container_id, pid, ticks)
