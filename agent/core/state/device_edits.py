"""The changes that give a container its devices, as the Container Device Interface defines them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple


class DeviceNumber(NamedTuple):
    """The kernel's identity of a device. `type` is "c" (character) or "b" (block)."""

    type: str
    major: int
    minor: int


@dataclass(frozen=True)
class Node:
    """A device node. `path` is inside the container, and `permissions` is a subset of "rwm"."""

    path: str
    host_path: str
    type: str
    major: int
    minor: int
    permissions: str = "rwm"
    file_mode: int = 0o666
    # None stands for the container's user or group.
    uid: int | None = None
    gid: int | None = None

    @property
    def number(self) -> DeviceNumber:
        return DeviceNumber(self.type, self.major, self.minor)


@dataclass(frozen=True)
class Mount:
    """A mount, usually of a driver's library or tool."""

    host_path: str
    container_path: str
    options: tuple[str, ...] = ()
    type: str = ""
    # The names of the symlinks to this library in its host directory, such as libcuda.so.1.
    links: tuple[str, ...] = ()

    @property
    def is_bind(self) -> bool:
        return self.type in ("", "bind") or not {"bind", "rbind"}.isdisjoint(self.options)


@dataclass(frozen=True)
class Hook:
    """An OCI hook. `name` is its stage, such as "createContainer"."""

    name: str
    path: str
    args: tuple[str, ...] = ()
    env: tuple[str, ...] = ()
    timeout_s: int | None = None


@dataclass(frozen=True)
class Edits:
    """Everything that a containerizer applies for a container's devices."""

    nodes: tuple[Node, ...] = ()
    mounts: tuple[Mount, ...] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    hooks: tuple[Hook, ...] = ()
    groups: tuple[int, ...] = ()
    # The agent's devices that are not assigned to this container. Access must be blocked if the
    # container can see the host's /dev.
    denied: tuple[DeviceNumber, ...] = ()
    # The directories of the CDI files that these edits come from.
    spec_dirs: tuple[str, ...] = ()


NO_EDITS: Final = Edits()
# The environment variable that lists the GIDs needed to access a container's devices. Keeping them
# in the environment gets them checkpointed and passed to the default executor.
GROUPS_VARIABLE: Final = "MESOS_PY_DEVICE_GROUPS"


def groups_in(variables: Mapping[str, str]) -> list[int]:
    """Return the GIDs needed to access a container's devices, parsed from its environment."""
    return [int(each) for each in variables.get(GROUPS_VARIABLE, "").split(",") if each]


def merge(parts: Sequence[Edits]) -> Edits:
    """Merge CDI edits. If a path or variable appears twice, the last definition wins."""
    return Edits(
        nodes=tuple({n.path: n for each in parts for n in each.nodes}.values()),
        mounts=tuple({m.container_path: m for each in parts for m in each.mounts}.values()),
        env={name: value for each in parts for name, value in each.env.items()},
        hooks=tuple(dict.fromkeys(hook for each in parts for hook in each.hooks)),
        groups=tuple(dict.fromkeys(group for each in parts for group in each.groups)),
        spec_dirs=tuple(dict.fromkeys(path for each in parts for path in each.spec_dirs)),
    )
