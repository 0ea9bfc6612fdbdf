"""The devices that a task's agent has assigned to it."""

from __future__ import annotations

from collections.abc import Iterable

from mesos_py.v1 import types_pb2 as pb


def devices_of(statuses: Iterable[pb.TaskStatus]) -> list[str]:
    """Return the names in the last status that has any. The master's own statuses have none."""
    named = [each.container_status.devices for each in statuses if each.container_status.devices]
    return list(named[-1]) if named else []
