"""Freezing of a Docker container with `docker pause`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from agent.containers.docker.engine import Engine, EngineError, EngineRejected
from agent.containers.docker.records import Container
from agent.containers.pausing.cgroup_freezer import find_freezer
from agent.containers.pausing.freezer import FREEZE_TIMEOUT_S
from mesos_py.errors import Unavailable

_POLL_S: Final = 0.05


class DockerFreezer:
    """The freezer of one Docker container. `socket` is the path of dockerd's socket."""

    def __init__(self, engine: Engine, socket: str, container: Container) -> None:
        self._engine = engine
        self._socket = socket
        self._container = container

    async def lease(self) -> list[Any]:
        await self._wait_for_id()
        version, docker_id = self._engine.dockerd.api_version, self._container.docker_id
        return ["docker", self._socket, f"/v{version}/containers/{docker_id}/unpause"]

    async def freeze(self, is_wanted: Callable[[], bool]) -> None:
        container = self._container
        container.pause_cancelled = False
        if not is_wanted():
            return
        try:
            async with asyncio.timeout(FREEZE_TIMEOUT_S):
                await self._pause()
        except (EngineError, TimeoutError) as error:
            container.pause_failed = True
            reason = str(error) or f"no reply within {FREEZE_TIMEOUT_S:g} s"
            raise Unavailable(f"dockerd did not pause it: {reason}") from None

    async def _pause(self) -> None:
        try:
            await self._engine.pause(self._container.docker_id)
        except EngineRejected:
            # dockerd rejects the request if the container is already paused, which counts as
            # success.
            found = await self._engine.inspect(self._container.docker_id)
            if found is None or not found.is_paused:
                raise

    async def thaw(self) -> None:
        container = self._container
        container.pause_cancelled = container.pause_failed
        await self._wait_for_id()
        if not container.exited:
            try:
                await self._unpause()
            except EngineError as error:
                raise Unavailable(f"dockerd did not resume it: {error}") from None

    async def _unpause(self) -> None:
        docker_id = self._container.docker_id
        try:
            await self._engine.unpause(docker_id)
        except EngineRejected:
            found = await self._engine.inspect(docker_id)
            if found is not None and found.is_paused:
                raise
            # When runc times out on freezing a v2 cgroup, the kernel may still freeze the cgroup
            # later. dockerd then reports the container as running, so thaw the cgroup directly.
            if found is not None and found.pid and self._container.pause_failed:
                cgroup = await asyncio.to_thread(find_freezer, found.pid, docker_id)
                if cgroup is not None:
                    await cgroup.thaw()

    async def _wait_for_id(self) -> None:
        """Wait until a restarted agent has found the container in dockerd. Raises Unavailable."""
        for _ in range(int(FREEZE_TIMEOUT_S / _POLL_S)):
            if self._container.docker_id or self._container.exited:
                return
            await asyncio.sleep(_POLL_S)
        raise Unavailable("dockerd is not responding")
