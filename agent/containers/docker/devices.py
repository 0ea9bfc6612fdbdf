"""Add a container's devices to its Docker create request."""

from __future__ import annotations

from pathlib import PurePosixPath
from typing import Final

from agent.containers.docker.request import CreateRequest, MountPoint
from agent.containers.docker.settings import Dockerd
from agent.core.state.device_edits import Edits
from agent.core.state.effects import ContainerSpec
from mesos_py.errors import InvalidValue

_RDMA: Final = "/dev/infiniband"


def reads_cdi(dockerd: Dockerd, edits: Edits) -> bool:
    """Return whether dockerd reads the CDI files that `edits` come from."""
    return set(edits.spec_dirs) <= set(dockerd.cdi_spec_dirs)


def apply(request: CreateRequest, spec: ContainerSpec, dockerd: Dockerd) -> None:
    """Add a container's devices to its create request. Raises InvalidValue.

    The devices' settings override the task's environment variables and Docker parameters.
    """
    request.config["environment"].update(spec.device_edits.env)
    # Even a dockerd that reads the CDI files needs the groups, because the agent may infer one.
    if groups := spec.device_edits.groups:
        request.host.setdefault("group_add", []).extend(map(str, groups))
    if not reads_cdi(dockerd, spec.device_edits):
        _apply_edits(request, spec.device_edits)
    elif spec.devices:
        request.host["device_requests"] = [{"Driver": "cdi", "DeviceIDs": list(spec.devices)}]
    _require_rdma_access(request, spec)


def _require_rdma_access(request: CreateRequest, spec: ContainerSpec) -> None:
    """Raise InvalidValue if a volume shows RDMA adapters that the container could not open.

    NCCL and MPI would silently use the slower TCP instead.
    """
    granted = (*request.host.get("devices", ()), *spec.device_edits.nodes)
    if request.host.get("privileged") or any(_RDMA in str(each) for each in granted):
        return
    for number, volume in enumerate(spec.container.volumes if spec.container else ()):
        if volume.host_path.startswith(_RDMA):
            reason = "gives no access to devices under Docker; use `--containerizer runc`"
            raise InvalidValue(f"container.volumes[{number}].host_path", volume.host_path, reason)


def _apply_edits(request: CreateRequest, edits: Edits) -> None:
    """Apply CDI container edits to the request, except hooks, which the Engine API lacks."""
    reason = "needs a dockerd that reads the agent's CDI files"
    if any(node.type == "p" for node in edits.nodes):
        raise InvalidValue("containerEdits.deviceNodes.type", "p", reason)
    request.host.setdefault("devices", []).extend(
        {"PathOnHost": n.host_path, "PathInContainer": n.path, "CgroupPermissions": n.permissions}
        for n in edits.nodes
        if n.permissions
    )
    points: dict[str, MountPoint] = {}
    for mount in edits.mounts:
        if not mount.is_bind:
            raise InvalidValue("containerEdits.mounts.type", mount.type, reason)
        # A CDI hook would normally create library symlinks such as libcuda.so.1. Hooks do not run
        # here, so mount the library under each link's name too.
        path = PurePosixPath(mount.container_path)
        for target in map(str, (path, *map(path.with_name, mount.links))):
            points[target] = MountPoint(mount.host_path, target, "ro" in mount.options)
    for point in points.values():
        request.mount("containerEdits.mounts.containerPath", point)
