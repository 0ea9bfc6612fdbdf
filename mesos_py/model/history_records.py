"""The task records that the master and the agent store in their task histories."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from mesos_py.errors import shortened
from mesos_py.v1 import types_pb2 as pb

# gRPC metadata that tells the agent that the master itself set `ReadLogRequest.sandbox`.
NAMES_SANDBOX: Final = ("mesos-py-names-sandbox", "1")
MAX_PAGE: Final = 1000
# The most periods in one usage report.
MAX_PERIODS: Final = 1000
MAX_RECORD_BYTES: Final = 4096
MAX_TEXT_CHARS: Final = 1024
_LARGE_FIELDS: Final = ("labels", "discovery", "container", "health_check", "limits")


def kept_statuses(statuses: Sequence[pb.TaskStatus]) -> list[pb.TaskStatus]:
    """Return the statuses that the history stores: the task's start and its last status.

    The start is the first TASK_RUNNING status, or the first status if there is none.
    """
    earlier = [each for each in statuses[:-1] if each.state == pb.TASK_RUNNING] or statuses[:-1]
    return [*earlier[:1], *statuses[-1:]]


def trim(task: pb.Task) -> None:
    """Remove the free-form fields of an oversized task, so that it cannot fill the history."""
    if task.ByteSize() <= MAX_RECORD_BYTES:
        return
    task.DiscardUnknownFields()
    task.name = task.name[:MAX_TEXT_CHARS]
    for name in _LARGE_FIELDS:
        task.ClearField(name)
    for status in task.statuses:
        status.ClearField("labels")
        status.container_status.ClearField("network_infos")
        status.message = shortened(status.message, MAX_TEXT_CHARS)


def launch_key(task: pb.Task) -> tuple[str, str, str, float]:
    """Return a key that identifies one launch of a task, even if its task ID is reused."""
    at_s = task.launched_time or task.ended_time
    return task.framework_id.value, task.task_id.value, task.agent_id.value, at_s
