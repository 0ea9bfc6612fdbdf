"""Describe NVIDIA's GPUs as the driver lists them now. This module does no I/O.

A CDI file is a snapshot. The driver renumbers /dev/nvidiaN at each boot, and the names of its
libraries change with each upgrade. The driver therefore decides which GPUs exist and which node
each has. A CDI entry adds what an image needs, and counts only while it agrees with the driver.
"""

from __future__ import annotations

import string
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from agent.core.state.device_edits import NO_EDITS, DeviceNumber, Edits, Node
from agent.core.state.device_pool import index_in, is_uuid
from agent.core.state.gpu_state import Reading
from agent.devices.cdi import UNSET, Entry

TOOLKIT: Final = "NVIDIA's Container Toolkit"
# The nodes that the driver can give its GPUs.
ALL_NUMBERS: Final = frozenset(DeviceNumber("c", 195, minor) for minor in range(32))
_STEM: Final = "/dev/nvidia"
_CONTROL_NODES: Final = ("/dev/nvidiactl", "/dev/nvidia-uvm")
# The `spec_dirs` of edits that differ from every CDI file, so that dockerd cannot look them up.
NO_FILE: Final = ("",)


class Gpu(NamedTuple):
    """A GPU or a MIG slice. A slice has the `minor` of its GPU."""

    position: str
    uuid: str
    minor: int | None


class Driver(NamedTuple):
    """The GPUs that the driver last listed, and why none of them is usable now, or ""."""

    gpus: tuple[Gpu, ...] = ()
    problem: str = ""


def gpus_in(readings: Sequence[Reading]) -> tuple[Gpu, ...]:
    """Return the assignable GPUs and slices, or none if the driver has no nodes, as under WSL."""
    minors = {each.index: each.minor for each in readings if each.minor is not None}
    return tuple(
        Gpu(each.index, each.uuid, minors.get(each.index.partition(":")[0]))
        for each in readings
        # A GPU without a UUID is either broken, or hidden from the agent.
        if minors and not each.is_sliced and (each.uuid or each.error)
    )


def is_for_graphics(node: Node) -> bool:
    """Return whether a node serves only graphics. It is absent unless `nvidia_drm` is loaded."""
    return node.path.startswith("/dev/dri/")


def describe(gpus: Sequence[Gpu], groups: Sequence[Sequence[Entry]]) -> Iterator[list[Entry]]:
    """Yield the entries of each GPU, with the preferred name first.

    `groups` has the entries of each device in the CDI files, and is empty without such files.
    """
    for gpu in gpus:
        current = [list(each) for each in groups if _is_current(each, gpu)]
        if len(current) > 1:
            yield from current  # The file divides the GPU into slots.
            continue
        group = current[0] if current else [_from_driver(gpu, groups)]
        names = {each.name for each in group}
        more = [name for name in (gpu.uuid, gpu.position) if name and name not in names]
        yield [*group, *(replace(group[0], name=name) for name in more)]


def _gpu_node(entry: Entry) -> Node | None:
    nodes = (n for n in entry.own.nodes if not is_for_graphics(n) and "/nvidia-caps/" not in n.path)
    return next(nodes, None)


def _with_minor(node: Node, minor: int) -> Node:
    path, host_path = (
        f"{each.rstrip(string.digits)}{minor}" for each in (node.path, node.host_path)
    )
    return replace(node, path=path, host_path=host_path, minor=minor)


def _is_current(group: Sequence[Entry], gpu: Gpu) -> bool:
    """Return whether entries identify a GPU, and nothing in them contradicts the driver."""
    names, node = [each.name for each in group], _gpu_node(group[0])
    checks = [name == gpu.uuid for name in names if is_uuid(name) and gpu.uuid]
    if index := index_in(names):
        checks.append(index == gpu.position)
    if ":" in gpu.position and not checks:
        return False  # All slices of a GPU have the same node.
    if node is not None and gpu.minor is not None:
        checks.append(node.host_path == _with_minor(node, gpu.minor).host_path)
    return bool(checks) and all(checks)


def _from_driver(gpu: Gpu, groups: Sequence[Sequence[Entry]]) -> Entry:
    """Make the entry of a GPU that the CDI files omit or describe wrongly."""
    name = gpu.uuid or gpu.position
    if gpu.minor is None:
        return Entry(name, NO_EDITS, NO_EDITS, "the driver cannot reach it")
    # Follow the file's paths, which differ from /dev/nvidiaN if the driver runs in a container.
    nodes = filter(None, (_gpu_node(each[0]) for each in groups))
    own = Edits((_with_minor(next(nodes, _node(_STEM)), gpu.minor),), spec_dirs=NO_FILE)
    shared = groups[0][0].shared if groups else Edits(tuple(map(_node, _CONTROL_NODES)))
    if ":" in gpu.position:
        return Entry(name, own, shared, f"a MIG slice needs a current CDI file from {TOOLKIT}")
    lack = "" if groups else f"its driver is mounted through a CDI file; install {TOOLKIT}"
    return Entry(name, own, shared, image_problem=lack)


def _node(path: str) -> Node:
    return Node(path, path, "c", UNSET, 0, file_mode=UNSET)
