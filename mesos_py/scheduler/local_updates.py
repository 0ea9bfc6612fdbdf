"""Updates and refusals that the driver generates locally for calls that it cannot send."""

from __future__ import annotations

from typing import Final

from mesos_py.errors import (
    FrameworkRemoved,
    InvalidResources,
    InvalidValue,
    MesosPyError,
    Refused,
    Unavailable,
    UnsupportedProtocol,
)
from mesos_py.model.task_states import TASK_DROPPED, TASK_LOST
from mesos_py.scheduler import validation
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.types_pb2 import OPERATION_ERROR, AgentID, Offer, TaskID, TaskStatus

Call = pb.Call
_LAUNCHES: Final = (Offer.Operation.LAUNCH, Offer.Operation.LAUNCH_GROUP)


def lost_launches(
    accept: pb.Call.Accept, message: str, *, partition_aware: bool, wall_s: float
) -> list[TaskStatus]:
    """Build a TASK_DROPPED or TASK_LOST status for each task of an ACCEPT with invalid offers."""
    statuses: list[TaskStatus] = []
    for operation in accept.operations:
        for task in validation.tasks_of(operation):
            status = TaskStatus(
                task_id=TaskID(value=task.task_id.value),
                state=TASK_DROPPED if partition_aware else TASK_LOST,
                message=message,
                source=TaskStatus.SOURCE_MASTER,
                reason=TaskStatus.REASON_INVALID_OFFERS,
                timestamp=wall_s,
            )
            if task.agent_id.value:
                status.agent_id.CopyFrom(AgentID(value=task.agent_id.value))
            statuses.append(status)
    return statuses


def lost_others(accept: pb.Call.Accept, offer_id: str, why: str) -> list[pb.Event]:
    """Build the failure events for the non-launch operations of an ACCEPT with invalid offers.

    The result is one REFUSED, plus OPERATION_ERROR for each operation that has an id.
    """
    others = [each for each in accept.operations if each.type not in _LAUNCHES]
    if not others:
        return []
    events = [refused(Call.ACCEPT, "offer_ids", offer_id, why)]
    for operation in others:
        if operation.HasField("id"):
            event = pb.Event(type=pb.Event.UPDATE_OPERATION_STATUS)
            status = event.update_operation_status.status
            status.operation_id.CopyFrom(operation.id)
            status.state, status.message = OPERATION_ERROR, f"offer {offer_id} {why}"
            events.append(event)
    return events


def refused(kind: pb.Call.Type.ValueType, field: str, value: str, why: str) -> pb.Event:
    event = pb.Event.Refused(
        call=kind, code=Unavailable.code, field=field, value=value, message=why
    )
    return pb.Event(type=pb.Event.REFUSED, refused=event)


def subject_of(call: pb.Call) -> tuple[str, str]:
    """Return the field name and value that identify the target of a call."""
    if call.type == Call.KILL:
        return "task_id", call.kill.task_id.value
    if call.type == Call.SHUTDOWN:
        return "executor_id", call.shutdown.executor_id.value
    if call.type == Call.RECONCILE:
        requested = call.reconcile.tasks
        return "tasks", requested[0].task_id.value if requested else ""
    if call.type == Call.RECONCILE_OPERATIONS:
        operations = call.reconcile_operations.operations
        return "operations", operations[0].operation_id.value if operations else ""
    return "agent_id", call.message.agent_id.value


def error_of(refusal: pb.Event.Refused) -> MesosPyError:
    """Convert the refusal of a subscription to an exception."""
    if refusal.code == UnsupportedProtocol.code:
        return UnsupportedProtocol(refusal.message)
    if refusal.code in (InvalidValue.code, InvalidResources.code):
        return InvalidValue(refusal.field, refusal.value, refusal.message)
    return Refused(refusal.message)


def fatal_error(error: pb.Event.Error) -> Refused:
    """Convert an ERROR event to an exception."""
    if error.HasField("reason"):
        removed = error.reason == pb.Event.Error.FRAMEWORK_REMOVED
    else:
        # Apache Mesos sends only a message, without `reason`.
        removed = error.message.endswith("Framework has been removed")
    return FrameworkRemoved(error.message) if removed else Refused(error.message)


__all__ = ["error_of", "fatal_error", "lost_launches", "lost_others", "refused", "subject_of"]
