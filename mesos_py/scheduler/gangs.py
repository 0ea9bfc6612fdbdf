"""Tell the members of a gang how to find each other. This module does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from mesos_py.builders.secrets import secret_volume
from mesos_py.errors import InvalidValue
from mesos_py.model.task_devices import has_devices
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import ContainerInfo, Environment, TaskInfo

PEERS_FILE: Final = "mesos-py-peers"
# Limit the peer list, because every member's task has a copy and all tasks must fit in one 32 MiB
# transaction.
MAX_INLINE_PEERS: Final = 256
MAX_TOTAL_PEER_BYTES: Final = 16 * 1024 * 1024


class Member(NamedTuple):
    """The agent of one gang member. Other members connect to `host`, the agent's host name."""

    agent_id: str
    host: str


class GangLayout:
    """The placement of one attempt of a gang, and each member's environment."""

    def __init__(
        self,
        members: Sequence[Member],
        each: Resources,
        *,
        leader_port: int | None = None,
        attempt: int = 0,
        torch: bool = False,
    ) -> None:
        """Describe a placement.

        Args:
            members: The members in rank order. Members on one agent should be consecutive.
            each: The resources of one member, given as unreserved resources.
            leader_port: A port among the resources of rank 0.
            attempt: The number of earlier attempts of the gang.
            torch: Also set the variables of `torch.distributed`.

        Raises:
            InvalidValue: There are no members, or `torch` is set without a leader port.
        """
        if not members:
            raise InvalidValue("members", members, "must not be empty")
        if torch and leader_port is None:
            raise InvalidValue("leader_port", leader_port, "is required for torch")
        self._members, self._each = members, each
        self._leader_port, self._attempt, self._torch = leader_port, attempt, torch
        self._local_sizes: Counter[str] = Counter()
        self._local_ranks = []
        for member in members:
            self._local_ranks.append(self._local_sizes[member.agent_id])
            self._local_sizes[member.agent_id] += 1
        self._agent_ranks = {agent_id: rank for rank, agent_id in enumerate(self._local_sizes)}
        hosts = [member.host for member in members]
        self._peers = ",".join(hosts) if len(hosts) <= MAX_INLINE_PEERS else ""
        lines = "".join(f"{host} {len(list(run))}\n" for host, run in groupby(hosts)).encode()
        fits = len(lines) * len(hosts) <= MAX_TOTAL_PEER_BYTES
        self._peers_file = lines if fits and not self._peers else b""

    def environment(self, rank: int) -> dict[str, str]:
        """Return the environment variables of the gang member with this rank."""
        member = self._members[rank]
        variables = {
            "MESOS_PY_INSTANCE": rank,
            "MESOS_PY_INSTANCES": len(self._members),
            "MESOS_PY_ATTEMPT": self._attempt,
            "MESOS_PY_HOST": member.host,
            "MESOS_PY_LOCAL_RANK": self._local_ranks[rank],
            "MESOS_PY_LOCAL_SIZE": self._local_sizes[member.agent_id],
            "MESOS_PY_LEADER_HOST": self._members[0].host,
            "MESOS_PY_LEADER_PORT": self._leader_port,
            "MESOS_PY_PEERS": self._peers or None,
            "MESOS_PY_PEERS_FILE": PEERS_FILE if self._peers_file else None,
            **(self._torch_variables(rank) if self._torch else {}),
        }
        return {name: str(value) for name, value in variables.items() if value is not None}

    def _torch_variables(self, rank: int) -> dict[str, object]:
        agent_id = self._members[rank].agent_id
        # If members have devices such as GPUs, treat each member as alone on its host. Programs use
        # LOCAL_RANK as a device index, and each member's devices are numbered from 0.
        alone = has_devices(self._each)
        return {
            "MASTER_ADDR": self._members[0].host,
            "MASTER_PORT": self._leader_port,
            "RANK": rank,
            "WORLD_SIZE": len(self._members),
            "LOCAL_RANK": 0 if alone else self._local_ranks[rank],
            "LOCAL_WORLD_SIZE": 1 if alone else self._local_sizes[agent_id],
            "GROUP_RANK": rank if alone else self._agent_ranks[agent_id],
            # By default, each member would start a thread for every core of the machine.
            "OMP_NUM_THREADS": max(1, self._each.scalars.get("cpus", 0) // 1000),
        }

    def apply(self, rank: int, task: TaskInfo) -> None:
        """Add a member's environment variables and peers file to its task.

        Variables that the task already sets take precedence.
        """
        add_variables(task, self.environment(rank))
        if self._peers_file:
            if not task.HasField("container"):
                task.container.type = ContainerInfo.MESOS
            # Use a secret volume, which is the only way to embed a file in a TaskInfo.
            task.container.volumes.append(secret_volume(PEERS_FILE, self._peers_file))


def add_variables(task: TaskInfo, variables: Mapping[str, str]) -> None:
    """Add the environment variables that the task's command does not set already."""
    existing = task.command.environment.variables
    given = {each.name for each in existing}
    existing.extend(
        Environment.Variable(name=name, type=Environment.Variable.VALUE, value=value)
        for name, value in variables.items()
        if name not in given
    )
