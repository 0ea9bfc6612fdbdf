"""The environment variables and CDI edits that give a container access to its devices."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from agent.core.state.device_edits import GROUPS_VARIABLE, Edits, merge
from agent.core.state.device_pool import NVIDIA, Device, DevicePool, id_of, is_uuid
from mesos_py.model.images import has_image
from mesos_py.v1 import types_pb2 as pb


def edits_for(
    pool: DevicePool,
    devices: Sequence[Device],
    container: pb.ContainerInfo,
    peers: Sequence[Device] = (),
) -> Edits:
    """Return the CDI container edits that grant access to `devices` and deny all other devices.

    A task on the host can also open the GPUs in `peers`, but its variables do not select them.
    """
    edits = merge([*(each.shared for each in devices), *(each.own for each in devices)])
    has_gpus = any(each.resource in pool.measured for each in devices)
    # A container with an image gets nodes of its own, which are not denied to anybody.
    if pool.gpu_group is not None and has_gpus and not has_image(container):
        edits = replace(edits, groups=(*edits.groups, pool.gpu_group))
    env = {**edits.env, **_gpu_variables(pool, devices, container, peers)}
    if devices:
        env["MESOS_PY_DEVICES"] = ",".join(each.name for each in devices)
    if edits.groups:
        env[GROUPS_VARIABLE] = ",".join(map(str, edits.groups))
    for resource in pool.counts:
        if ids := [id_of(each.name) for each in devices if each.resource == resource]:
            env[f"MESOS_PY_DEVICES_{resource.upper()}"] = ",".join(ids)
    nodes = [*edits.nodes, *(node for each in peers for node in each.own.nodes)]
    denied = pool.inventory.numbers - {node.number for node in nodes}
    return replace(edits, env=env, denied=tuple(sorted(denied)))


def _gpu_variables(
    pool: DevicePool,
    devices: Sequence[Device],
    container: pb.ContainerInfo,
    peers: Sequence[Device],
) -> dict[str, str]:
    kinds = {n: kind for n, kind in pool.kinds.items() if n == "gpus" or kind == NVIDIA}
    if not kinds:
        return {}
    gpus = [each for each in devices if each.resource in kinds]
    on_host = ",".join(_host_id(pool, each) for each in gpus)
    has_cdi = all(kinds.values())
    is_image = has_image(container)
    confined = not container.docker.privileged if is_image else pool.enforced and has_cdi
    # CUDA documents only the UUID as a way to select a MIG slice.
    confined = confined and "MIG-" not in on_host
    variables = {
        # CUDA assigns indices only to GPUs that it can open. A container that is confined to its
        # own GPUs therefore sees them as 0, 1, and so on.
        "CUDA_VISIBLE_DEVICES": ",".join(map(str, range(len(gpus)))) if confined else on_host,
        # NVIDIA's container runtime injects the GPUs in this variable. "void" turns the injection
        # off.
        "NVIDIA_VISIBLE_DEVICES": "void" if (is_image and has_cdi) or not gpus else on_host,
    }
    if on_host[:1].isdigit() and not confined:
        # The host's indices follow the PCI bus, whereas CUDA puts the fastest GPU first by default.
        variables["CUDA_DEVICE_ORDER"] = "PCI_BUS_ID"
    if confined and peers:
        variables |= _select_among_peers(pool, gpus, peers)
    if any(each.is_slice for each in gpus):
        # Let programs find a slice where they would find a whole GPU.
        variables["MESOS_PY_DEVICES_GPUS"] = ",".join(id_of(each.name) for each in gpus)
    return variables


def _select_among_peers(
    pool: DevicePool, gpus: Sequence[Device], peers: Sequence[Device]
) -> dict[str, str]:
    """Return the variables that select a task's own GPUs among all the GPUs that it can open."""
    ids = [_host_id(pool, each) for each in gpus]
    if all(map(is_uuid, ids)):
        return {"CUDA_VISIBLE_DEVICES": ",".join(ids)}
    # CUDA numbers the GPUs that it can open from 0, here in the order of the host's indices.
    opened = [each for each in pool.known("gpus") if each in gpus or each in peers]
    opened.sort(key=lambda each: int(each.index) if each.index.isdecimal() else 0)
    positions = ",".join(str(opened.index(each)) for each in gpus if each in opened)
    return {"CUDA_VISIBLE_DEVICES": positions, "CUDA_DEVICE_ORDER": "PCI_BUS_ID"}


def _host_id(pool: DevicePool, device: Device) -> str:
    """Return the UUID or index that identifies a GPU on the host."""
    reading = pool.conditions[device.name].reading
    # An index in a CDI file is wrong once a GPU has gone, so prefer the UUID that the driver gives.
    uuid = next(filter(is_uuid, device.ids), reading.uuid if device.own.nodes else "")
    return uuid or device.index or str(pool.known(device.resource).index(device))
