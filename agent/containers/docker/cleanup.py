"""Removal of a stopped agent's Docker containers."""

from __future__ import annotations

import asyncio
import functools
import os
from pathlib import Path

from agent.containers.docker.cgroups import remove_parent
from agent.containers.docker.engine import Engine
from agent.containers.docker.retries import ContainerRemover, retry_forever
from agent.containers.docker.settings import DockerSettings, cgroup_parent


def known_agents(work_dir: str) -> set[str]:
    """Return all agent ids that have a sandbox tree in the work directory."""
    try:
        return set(os.listdir(Path(work_dir, "agents")))  # noqa: PTH208
    except OSError:
        return set()


async def clean_up(settings: DockerSettings, work_dir: str, agent_id: str) -> int:
    """Remove the containers and return their count. Raise Unavailable if dockerd is down."""
    engine = Engine(settings)
    removing = ContainerRemover(engine)
    ended = 0
    try:
        await engine.connect()
        for each in await asyncio.to_thread(known_agents, work_dir) | {agent_id} - {""}:
            find = functools.partial(engine.find_by_labels, agent_id=each)
            for docker_id, _ in await retry_forever(find):
                await removing.remove(docker_id)
                ended += 1
            driver = engine.dockerd.cgroup_driver
            remove_parent(cgroup_parent(settings.cgroup_root, each, driver))
    finally:
        await engine.close()
    return ended
