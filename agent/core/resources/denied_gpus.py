"""Choose the device nodes that the agent denies to logins, if the policy asks for that."""

from __future__ import annotations

from typing import NamedTuple

from agent.core.state.device_edits import groups_in
from agent.core.state.device_pool import Device, DevicePool
from agent.core.state.records import Executor
from mesos_py.model.images import has_image


class Nodes(NamedTuple):
    """The nodes of the GPUs that the agent offers.

    Attributes:
        exempt: Each node's path, and the users who keep their access to that node.
        is_complete: False if the node of some GPU is unknown, as while the driver is loading.
    """

    exempt: dict[str, set[str]]
    is_complete: bool


def nodes(pool: DevicePool) -> Nodes:
    exempt: dict[str, set[str]] = {}
    is_complete = True
    for resource in pool.measured:
        for device, holder in pool.slots(resource):
            peers = [each for each in pool.holders.values() if device.name in each.peer_gpus]
            users = {user for each in (holder, *peers) if each for user in _exempt(pool, each)}
            paths = _paths(pool, device)
            is_complete &= bool(paths)
            for path in paths:
                exempt.setdefault(path, set()).update(users)
    return Nodes(exempt, is_complete)


def _paths(pool: DevicePool, device: Device) -> list[str]:
    if device.own.nodes:
        paths = (each.host_path for each in device.own.nodes)
        # A desktop needs /dev/dri, and a MIG slice is of no use without the node of its GPU.
        return [each for each in paths if "/dri/" not in each and "/nvidia-caps/" not in each]
    minor = pool.conditions[device.name].reading.minor
    return [] if minor is None else [f"/dev/nvidia{minor}"]


def _exempt(pool: DevicePool, holder: Executor) -> set[str]:
    """Return the users of a container that started before tasks got the group for GPUs."""
    tasks = holder.tasks.values()
    # A container with an image has nodes of its own.
    if pool.gpu_group in groups_in(holder.device_env) or any(
        has_image(each.info.container) for each in tasks
    ):
        return set()
    return {holder.user, *(each.user for each in tasks)}
