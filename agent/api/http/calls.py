"""Validation of HTTP executor calls.

The rules match Apache Mesos, including that a status update needs an explicit source and an RFC
4122 UUID.
"""

from __future__ import annotations

from typing import Final, Literal

from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.v1 import executor_pb2
from mesos_py.v1 import types_pb2 as pb

Call = executor_pb2.Call

# The field that each call type requires.
_BODIES: Final[dict[int, Literal["subscribe", "update", "message"]]] = {
    Call.SUBSCRIBE: "subscribe",
    Call.UPDATE: "update",
    Call.MESSAGE: "message",
}
_CHECKED: Final[dict[int, Literal["command", "http", "tcp"]]] = {
    pb.CheckInfo.COMMAND: "command",
    pb.CheckInfo.HTTP: "http",
    pb.CheckInfo.TCP: "tcp",
}
# RFC 4122 versions, stored in the high nibble of the seventh byte.
_VERSIONS: Final = range(1, 6)


def check(call: Call) -> None:
    """Raise InvalidValue if the call is malformed."""
    # As in proto2, an unknown enum value counts as unset.
    if not call.HasField("type") or call.type not in Call.Type.values():
        raise InvalidValue("type", "", "is required and must be a known call type")
    body = _BODIES.get(call.type)
    if body is not None and not call.HasField(body):
        raise InvalidValue(body, "", "is required")
    if call.type == Call.UPDATE:
        _check_status(call.update.status, call.executor_id.value)


def _check_status(status: pb.TaskStatus, executor_id: str) -> None:
    if not status.HasField("uuid"):
        raise InvalidValue("update.status.uuid", "", "is required")
    if len(status.uuid) != 16 or status.uuid[6] >> 4 not in _VERSIONS:
        raise InvalidValue(
            "update.status.uuid", status.uuid.hex(), "is not a valid UUID (RFC 4122)"
        )
    if status.HasField("executor_id") and status.executor_id.value != executor_id:
        claimed = status.executor_id.value
        raise InvalidValue(
            "update.status.executor_id", claimed, f"must match the call's {executor_id!r}"
        )
    if not status.HasField("source") or status.source != pb.TaskStatus.SOURCE_EXECUTOR:
        source = name_of(pb.TaskStatus.Source, status.source) if status.HasField("source") else ""
        raise InvalidValue("update.status.source", source, "must be SOURCE_EXECUTOR")
    if status.state == pb.TASK_STAGING:
        raise InvalidValue("update.status.state", "TASK_STAGING", "must not be sent by an executor")
    if status.HasField("check_status"):
        _validate_check_status(status.check_status)


def _validate_check_status(status: pb.CheckStatusInfo) -> None:
    where = "update.status.check_status"
    body = _CHECKED.get(status.type)
    if body is None:
        raise InvalidValue(f"{where}.type", "", "must be COMMAND, HTTP or TCP")
    if not status.HasField(body):
        raise InvalidValue(f"{where}.{body}", "", "is required for a check of this type")
