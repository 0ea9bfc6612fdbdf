"""Base class for cgroup controllers."""

from __future__ import annotations

from typing import ClassVar

from agent.isolation.base import Container
from agent.isolation.cgroups.files import Group
from agent.isolation.cgroups.layout import Hierarchy
from agent.isolation.cgroups.options import Options
from mesos_py.resources import Resources


class Controller:
    """One cgroup controller for all containers. Calls are serialized per container only."""

    name: ClassVar[str]

    def __init__(self, hierarchy: Hierarchy, options: Options) -> None:
        """Create the controller. The agent's cgroup must already exist."""
        self.hierarchy = hierarchy
        self.options = options
        self.v1 = hierarchy.version == 1

    def group(self, container_id: str) -> Group:
        return self.hierarchy.agent.child(container_id)

    def prepare(self, container: Container) -> Group:
        """Create and configure the container's cgroup, and return it."""
        group = self.group(container.container_id)
        group.make()
        self.update(container.container_id, container.resources)
        return group

    def update(self, container_id: str, resources: Resources) -> None:
        """Set the container's limits from its total `resources`. Raises CgroupError."""

    def recover(self, container_id: str, resources: Resources) -> None:
        """Resume managing a container from a previous agent run."""

    def usage(self, container_id: str) -> dict[str, float]:
        """Return the usage statistics that are available for the container."""
        return {}

    def final_usage(self, container_id: str) -> dict[str, float]:
        """Return the part of `usage` that is recorded for an exited container."""
        return {}

    def forget(self, container_id: str) -> None:
        """Drop the state of a container whose cgroups have been removed."""
