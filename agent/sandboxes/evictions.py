"""Describe running containers to the sandbox collector, and report why it killed a container."""

from __future__ import annotations

from agent.core.state.effects import sum_of
from agent.core.state.records import Executor
from agent.core.state.volume_mounts import without_volumes
from agent.isolation.base import Limitation
from agent.isolation.disk.isolator import MB, limit_of
from agent.sandboxes.census import Measured, Running
from agent.sandboxes.inventory import INODES
from agent.sandboxes.shortage import WARNING_S
from mesos_py.base.human_units import format_size
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


def describe(executor: Executor) -> Running:
    """Return a container's sandbox, pid and disk allocation. May be called from any thread."""
    held = executor.resources
    if not executor.custom:
        held = sum_of([task.info for task in list(executor.tasks.values())])
    allocated = limit_of(without_volumes(held)) or 0
    volumes = (limit_of(held.plain) or 0) - allocated
    return Running(executor.sandbox, executor.pid or 0, allocated, volumes)


def limitation(victim: Measured, kind: int) -> Limitation:
    """Build the `Limitation` for a container that is killed because bytes or inodes ran out."""
    allocated = victim.container.allocated_bytes
    return Limitation(
        pb.TaskStatus.REASON_CONTAINER_LIMITATION_DISK,
        _describe_excess(victim, kind),
        Resources.of(disk=allocated / MB) if allocated else Resources(),
    )


def warning(victim: Measured, kind: int) -> Limitation:
    """Build the `Limitation` that warns of `limitation`."""
    threat = f"It will be stopped in {WARNING_S:g} s unless the disk has room by then"
    message = f"{_describe_excess(victim, kind)}. {threat}"
    return Limitation(pb.TaskStatus.REASON_CONTAINER_LIMITATION, message, Resources(), fatal=False)


def _describe_excess(victim: Measured, kind: int) -> str:
    allocated = victim.container.allocated_bytes
    state, used = "nearly full", format_size(victim.size.bytes)
    if kind == INODES:
        state, used = "nearly out of inodes", f"{victim.size.inodes:,} files"
    requested = f"{format_size(allocated)} of" if allocated else "no"
    return (
        f"The agent's disk is {state}, and this task's user is furthest above its allocation: "
        f"the task stores {used} and requested {requested} disk"
    )


def volume_limitation(name: str) -> Limitation:
    """Build the `Limitation` for a container that is killed because its volume fills the disk."""
    return Limitation(
        pb.TaskStatus.REASON_CONTAINER_LIMITATION_DISK,
        f"The agent's disk is nearly out of space or inodes, this task's user stores the most, and "
        f"the volume {name!r} kept growing. Its data is kept. Delete files from the volume",
        Resources(),
    )
