"""The devices that a task's agent has assigned to it."""

from __future__ import annotations

from collections.abc import Iterable

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


def devices_of(statuses: Iterable[pb.TaskStatus]) -> list[str]:
    """Return the device names from the latest status that lists devices.

    Statuses that the master generates never list devices.
    """
    named = [each.container_status.devices for each in statuses if each.container_status.devices]
    return list(named[-1]) if named else []


def has_devices(resources: Resources) -> bool:
    """Return whether `resources` has GPUs, or any other counted resource that is not built in."""
    return not {"cpus", "mem", "disk"}.issuperset(resources.plain.scalars)
