"""The facts about a running container that are needed to adjust its CPU and process limits."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from agent.core.state.effects import sum_of
from agent.core.state.records import Executor
from agent.isolation.cgroups.files import Group
from mesos_py.host.cgroup_mounts import Mount, lineage, own_groups
from mesos_py.model.task_units import unit_labels
from mesos_py.v1 import types_pb2 as pb


@dataclass(frozen=True)
class Member:
    """A snapshot of a running container.

    Attributes:
        pids_limit: The configured process limit, or 0.
        has_lent: Whether the container's task has ever lent its CPUs.
        ceded: The part of `milli_cpus` that the container does without because of a CPU loan.
    """

    container_id: str
    agent_id: str
    pid: int
    tenant: str
    milli_cpus: int
    is_service: bool
    pids_limit: int
    mounts: Mapping[str, Mount]
    _cgroups: dict[str, list[Group]] = field(default_factory=dict)
    has_lent: bool = False
    ceded: int = 0

    @property
    def kept_cpus(self) -> int:
        return self.milli_cpus - self.ceded

    def cgroups(self, controller: str) -> list[Group]:
        """Return the container's cgroup and its ancestors, or [] if it has none. Blocks."""
        if controller not in self._cgroups:
            try:
                own = own_groups(Path(f"/proc/{self.pid}/cgroup").read_text())
            except OSError:
                return []
            paths = lineage(self.mounts, own, controller)
            # Accept only a cgroup that was created for a container. Without the cgroups isolator, a
            # task runs in the agent's own cgroup, which must not be changed.
            while len(paths) > 1 and not self._is_agents(Path(paths[1]).name):
                del paths[0]
            self._cgroups[controller] = list(map(Group, paths)) if len(paths) > 1 else []
        return self._cgroups[controller]

    def _is_agents(self, name: str) -> bool:
        as_slice = name.replace("\\x2d", "-")
        return name == self.agent_id or as_slice.endswith(f"-{self.agent_id}.slice")


def member_of(
    executor: Executor, agent_id: str, pids_limit: int, mounts: Mapping[str, Mount]
) -> Member:
    """Take a snapshot of a container. `pids_limit` is the value of `--cgroups-pids-limit`."""
    tasks = list(executor.tasks.values())
    infos = [each.info for each in tasks]
    resources = executor.resources if executor.custom else sum_of([*infos])
    for holder in infos if executor.info is None else [executor.info]:
        for each in holder.container.docker.parameters:
            if each.key == "pids-limit" and each.value.isdecimal():
                pids_limit = int(each.value)
    return Member(
        container_id=executor.container_id,
        agent_id=agent_id,
        pid=executor.pid or 0,
        tenant=tasks[0].user if tasks else executor.user,
        milli_cpus=resources.plain.scalars.get("cpus", 0),
        is_service=any(map(is_service, infos)),
        pids_limit=pids_limit,
        mounts=mounts,
        has_lent=any(each.loans for each in tasks),
    )


def is_service(task: pb.TaskInfo) -> bool:
    """Return whether a task is a service.

    Schedulers written for Apache Mesos set no service label, so a health check or discovery info
    also counts.
    """
    is_declared = bool(unit_labels(task.labels).service)
    return is_declared or task.HasField("health_check") or task.HasField("discovery")
