"""Tell the members of a gang how to find each other. This module does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from mesos_py.builders.secrets import secret_volume
from mesos_py.errors import InvalidValue
from mesos_py.model.task_devices import GPU_PEERS_LABEL, has_devices
from mesos_py.resources import Resources
from mesos_py.resources.gpus import count_gpus
from mesos_py.resources.vector import MILLI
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
        share_gpus: bool = False,
    ) -> None:
        """Describe a placement.

        Args:
            members: The members in rank order. Members on one agent should be consecutive.
            each: The resources of one member, given as unreserved resources.
            leader_port: A port among the resources of rank 0.
            attempt: The number of earlier attempts of the gang.
            torch: Also set the variables of PyTorch, torchrun, accelerate and Lightning.
            share_gpus: Let the members on one agent open each other's GPUs. The tasks must have the
                same `mesos_py.gang` label and no image, and must be launched together.

        Raises:
            InvalidValue: There are no members, or `torch` is set without a leader port.
        """
        if not members:
            raise InvalidValue("members", members, "must not be empty")
        if torch and leader_port is None:
            raise InvalidValue("leader_port", leader_port, "is required for torch")
        self._members, self._each = members, each
        self._leader_port, self._attempt, self._torch = leader_port, attempt, torch
        self._gpus = each.plain.scalars.get("gpus", 0) // MILLI
        self._shares_gpus = share_gpus and self._gpus > 0
        self._local_sizes: Counter[str] = Counter()
        self._local_ranks = []
        for member in members:
            self._local_ranks.append(self._local_sizes[member.agent_id])
            self._local_sizes[member.agent_id] += 1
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
            "NCCL_HOSTID": self._nccl_host(rank),
            **(self._torch_variables(rank) if self._torch else {}),
        }
        return {name: str(value) for name, value in variables.items() if value is not None}

    def _nccl_host(self, rank: int) -> str | None:
        """Return a host name for NCCL that keeps it away from GPUs that the member cannot open.

        NCCL maps the GPU memory of ranks that it takes for neighbours, and fails if that is denied.
        Between different hosts, it uses the network instead.
        """
        member = self._members[rank]
        # A lone member needs no name, and a launcher such as srun would copy it to other hosts.
        if self._shares_gpus or self._local_sizes[member.agent_id] == 1:
            return None
        return f"{member.host}-member-{rank}" if count_gpus(self._each.plain.scalars) else None

    def _torch_variables(self, rank: int) -> dict[str, object]:
        """Describe each member as one node, so that a program works wherever the gang is placed.

        That also makes LOCAL_RANK a valid device index, as each member's devices start at 0.
        """
        size, host, port = len(self._members), self._members[0].host, self._leader_port
        # A process can use only one MIG slice, so only whole GPUs count.
        processes = max(1, self._gpus)
        return {
            "MASTER_ADDR": host,
            "MASTER_PORT": port,
            "RANK": rank,
            "WORLD_SIZE": size,
            "LOCAL_RANK": 0,
            "LOCAL_WORLD_SIZE": 1,
            "GROUP_RANK": rank,
            # By default, each process would start a thread for every core of the machine.
            "OMP_NUM_THREADS": max(1, self._each.scalars.get("cpus", 0) // MILLI // processes),
            # torchrun ignores the variables above, but takes the defaults of its options from
            # these. So does `accelerate launch`, which calls torchrun if it finds several GPUs.
            "PET_NNODES": size,
            "PET_NODE_RANK": rank,
            "PET_NPROC_PER_NODE": processes,
            # Unlike PET_MASTER_PORT, the endpoint takes precedence over accelerate's fixed port.
            "PET_RDZV_ENDPOINT": f"[{host}]:{port}" if ":" in host else f"{host}:{port}",
            # Only the leader may host the rendezvous, so `--standalone` fails on the other members.
            "PET_RDZV_CONF": "is_host=0" if rank else None,
            # Without a device, accelerate forms a world only if it is told to use the CPU.
            "ACCELERATE_USE_CPU": None if has_devices(self._each) else "true",
            # With a run ID, Lightning takes the world from RANK and WORLD_SIZE, and raises an error
            # if the program's `devices` and `num_nodes` disagree with it.
            "TORCHELASTIC_RUN_ID": f"mesos-py-{port}",
            "PL_TRAINER_NUM_NODES": size,
            "LT_NUM_NODES": size,
            # Lightning's single-device strategy would skip that check.
            "PL_TRAINER_STRATEGY": "ddp" if size > 1 else None,
            # LightningCLI passes all of its defaults to the Trainer, and has variables of its own.
            "JSONARGPARSE_DEFAULT_ENV": "true",
            "PL_TRAINER__NUM_NODES": size,
            "PL_FIT__TRAINER__NUM_NODES": size,
        }

    def apply(self, rank: int, task: TaskInfo) -> None:
        """Add a member's environment variables, labels and peers file to its task.

        Variables that the task already sets take precedence.
        """
        add_variables(task, self.environment(rank))
        if self._shares_gpus and (count := self._local_sizes[self._members[rank].agent_id]) > 1:
            task.labels.labels.add(key=GPU_PEERS_LABEL, value=str(count))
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
