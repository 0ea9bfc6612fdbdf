"""Find the members of a gang that may open each other's GPUs.

NCCL maps the memory of the other GPUs on its host, and fails if a cgroup denies their nodes. A
container's device filter is fixed when it starts, so the members of a gang on one agent get their
GPUs in one step, once all of them have arrived. No task can join such a group later.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from agent.core.state.agent_state import AgentState
from agent.core.state.device_pool import MAX_DEVICES, Device, id_of
from agent.core.state.effects import ContainerSpec
from agent.core.state.records import Executor
from mesos_py.model.gpu_models import MODEL_LABEL
from mesos_py.model.images import has_image
from mesos_py.model.task_devices import GPU_PEERS_LABEL
from mesos_py.model.task_units import unit_labels

_SIZES: Final = {str(size): size for size in range(2, MAX_DEVICES + 1)}


class _Group(NamedTuple):
    """What peers have in common. Any framework can set the labels, so they are not enough."""

    framework_id: str
    user: str
    gang: str
    size: int
    model: str


def _group(spec: ContainerSpec) -> _Group | None:
    if (task := spec.task) is None or has_image(task.container):
        return None
    labels = {each.key: each.value for each in task.labels.labels}
    if (size := _SIZES.get(labels.get(GPU_PEERS_LABEL, ""))) is None:
        return None
    gang, model = unit_labels(task.labels).gang, labels.get(MODEL_LABEL, "")
    return _Group(spec.framework_id, spec.user, gang, size, model) if gang else None


def group_of(s: AgentState, spec: ContainerSpec) -> list[ContainerSpec]:
    """Return the waiting launches that must start with `spec`, including `spec` itself.

    The list is empty while a peer is missing.
    """
    # Without a device filter, every task can open every GPU already.
    if not s.devices.enforced or (group := _group(spec)) is None:
        return [spec]
    peers = [
        each
        for container_id, each in s.devices.waiting.items()
        if each is not spec and _group(each) == group and not s.containers[container_id].terminating
    ]
    return [*peers[: group.size - 1], spec] if len(peers) >= group.size - 1 else []


def is_left_over(device: Device, holder: Executor) -> bool:
    """Return whether `holder` holds a GPU only because the peer that it belonged to has exited."""
    ids = {id_of(device.name), *device.ids}
    return device.resource == "gpus" and any(id_of(name) in ids for name in holder.peer_gpus)
