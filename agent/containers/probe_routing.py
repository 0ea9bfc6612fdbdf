"""Routing of command probes to the containerizer that owns the container."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from agent.checks.groups import GroupProbes
from agent.checks.prober import CommandRunner, ProbeEvents, Prober
from agent.containers.docker.probes import DockerProbes
from agent.containers.launcher import Launcher
from agent.core.agent import AgentCore

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher


def create_prober(
    stack: contextlib.AsyncExitStack,
    core: AgentCore,
    events: ProbeEvents,
    launcher: Launcher,
    docker: DockerLauncher | None,
    *,
    isolate_users: bool = False,
) -> Prober:
    """Create a Prober that closes with `stack`. `docker` is None if Docker is disabled."""
    dockers = DockerProbes(docker.run_in, events) if docker is not None else None
    if dockers is not None:
        stack.push_async_callback(dockers.close)

    groups = GroupProbes(core.state, launcher, events)
    stack.push_async_callback(groups.close)

    def containers(container_id: str) -> CommandRunner:
        if docker is not None and dockers is not None and container_id in docker:
            return dockers
        return groups

    def pid_of(container_id: str) -> int:
        executor = core.state.containers.get(container_id)
        return (executor.pid or 0) if executor is not None else 0

    # Without --isolate-users, a container may run as its image's user instead of its task's.
    prober = Prober(containers, pid_of, events, groups.uid_of if isolate_users else None)
    stack.push_async_callback(prober.close)
    return prober
