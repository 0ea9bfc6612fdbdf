"""Give each container the host names of its owner's services.

Other owners' services are left out, because a job named after a web site or another tenant's
database would otherwise get that traffic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from functools import partial

from agent.containers import hosts_file
from agent.containers.images.bundle import hosts_files
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import ContainerSpec
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.model.service_addresses import host_names
from mesos_py.v1.services_pb2 import Service
from mesos_py.v1.types_pb2 import ExecutorInfo, TaskInfo


class Names:
    """The host names of services, and the containers that have the current names."""

    def __init__(self, state: AgentState) -> None:
        self._s = state
        # The IP addresses by owner and job name. Threads read this, so it is only ever replaced.
        self._services: dict[str, dict[str, str]] = {}
        self._current: set[str] = set()

    def add_to(self, spec: ContainerSpec) -> ContainerSpec:
        """Let a container look up its names once its image has been pulled."""
        if (executor := self._s.containers.get(spec.container_id)) is not None:
            spec.host_names = partial(self._names, executor.framework.info.principal, spec.holders)
        return spec

    def assign(self, services: Iterable[Service]) -> None:
        """Replace the services. `write` passes the change on to the running containers."""
        by_owner: dict[str, dict[str, str]] = {}
        for each in services:
            by_owner.setdefault(each.owner, {})[each.name] = each.ip
        if by_owner != self._services:
            self._services, self._current = by_owner, set()

    async def write(self) -> None:
        """Update the hosts files that may be outdated. Raises OSError."""
        started = {key: each for key, each in self._s.containers.items() if each.pid is not None}
        if started.keys() - self._current:
            for container_id, path in await asyncio.to_thread(
                hosts_files, self._s.settings.work_dir
            ):
                if container_id not in self._current and (executor := started.get(container_id)):
                    tasks = [each.info for each in executor.tasks.values()]
                    names = self._names(executor.framework.info.principal, tasks)
                    await asyncio.to_thread(hosts_file.update, path, names)
        self._current = set(started)

    def _names(self, owner: str, tasks: Iterable[TaskInfo | ExecutorInfo]) -> dict[str, str]:
        labels = (label for each in tasks for label in each.labels.labels)
        job = next((each.value for each in labels if each.key == JOB_LABEL), "")
        return host_names(self._services.get(owner, {}), job)
