"""The devices that agents report and assign to tasks."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

# The fields of `AgentDevice` that are unset if the agent cannot measure them.
MEASURED: Final = ("memory_total_bytes", "memory_used_bytes", "utilization")
# The number of members of the task's gang on its agent. These tasks may open each other's GPUs.
GPU_PEERS_LABEL: Final = "mesos_py.gpu_peers"


def describe_problem(name: str, index: str | None, cause: str | None, problem: str) -> str:
    """Say which device new tasks do not get, and why. The arguments are those of `AgentDevice`."""
    if cause in (None, "", "missing"):
        return f"{name} is missing: {problem}"
    return f"{f'GPU {index}' if index else name} is withheld: {problem}"


def devices_of(statuses: Iterable[pb.TaskStatus]) -> list[str]:
    """Return the device names from the latest status that lists devices.

    Statuses that the master generates never list devices.
    """
    named = [each.container_status.devices for each in statuses if each.container_status.devices]
    return list(named[-1]) if named else []


def has_devices(resources: Resources) -> bool:
    """Return whether `resources` has GPUs, or any other counted resource that is not built in."""
    return not {"cpus", "mem", "disk"}.issuperset(resources.plain.scalars)
