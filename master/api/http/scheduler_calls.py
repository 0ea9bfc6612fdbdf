"""Stateless validation of HTTP scheduler calls.

The rules follow Mesos v1, src/master/validation.cpp (scheduler::call::validate).
"""

from __future__ import annotations

from typing import Final

from mesos_py.base.ids import UUID_BYTES
from mesos_py.errors import InvalidValue
from mesos_py.http.error_responses import HttpRefusal
from mesos_py.v1 import scheduler_pb2 as sched

Call = sched.Call

# Call type -> required payload field.
_PAYLOAD_FIELDS: Final[dict[int, str]] = {
    Call.SUBSCRIBE: "subscribe",
    Call.ACCEPT: "accept",
    Call.DECLINE: "decline",
    Call.ACCEPT_INVERSE_OFFERS: "accept_inverse_offers",
    Call.DECLINE_INVERSE_OFFERS: "decline_inverse_offers",
    Call.KILL: "kill",
    Call.SHUTDOWN: "shutdown",
    Call.ACKNOWLEDGE: "acknowledge",
    Call.ACKNOWLEDGE_OPERATION_STATUS: "acknowledge_operation_status",
    Call.RECONCILE: "reconcile",
    Call.RECONCILE_OPERATIONS: "reconcile_operations",
    Call.MESSAGE: "message",
    Call.REQUEST: "request",
    Call.UPDATE_FRAMEWORK: "update_framework",
    Call.COMMIT: "commit",
}
_TYPES: Final = frozenset(Call.Type.values())


def check_call(call: Call) -> None:
    """Raise InvalidValue for a missing or invalid field, or HttpRefusal 501 for UNKNOWN."""
    if not call.HasField("type") or call.type not in _TYPES:
        raise InvalidValue("type", call.type, "is missing or unknown")
    given = call.framework_id.value
    if call.type == Call.SUBSCRIBE:
        _require_payload(call)
        _require_same_id(given, "subscribe", call.subscribe.framework_info.id.value)
        return
    if not given:
        raise InvalidValue("framework_id", given, "is missing")
    if call.type == Call.UNKNOWN:
        raise HttpRefusal(501, "type: UNKNOWN: is not a valid call")
    _require_payload(call)
    if call.type == Call.UPDATE_FRAMEWORK:
        _require_same_id(given, "update_framework", call.update_framework.framework_info.id.value)
    elif call.type == Call.ACKNOWLEDGE:
        _check_uuid("acknowledge.uuid", call.acknowledge.uuid)
    elif call.type == Call.ACKNOWLEDGE_OPERATION_STATUS:
        _check_uuid("acknowledge_operation_status.uuid", call.acknowledge_operation_status.uuid)
        if not call.acknowledge_operation_status.HasField("agent_id"):
            raise InvalidValue("acknowledge_operation_status.agent_id", "", "is missing")


def _require_payload(call: Call) -> None:
    needed = _PAYLOAD_FIELDS.get(call.type)
    if needed is not None and not call.HasField(needed):  # type: ignore[arg-type]
        raise InvalidValue(needed, "", "is missing")


def _require_same_id(given: str, part: str, inner: str) -> None:
    if given != inner:
        raise InvalidValue("framework_id", given, f"differs from {part}.framework_info.id")


def _check_uuid(field: str, uuid: bytes) -> None:
    if len(uuid) != UUID_BYTES:
        raise InvalidValue(field, uuid.hex(), f"must be {UUID_BYTES} bytes")
