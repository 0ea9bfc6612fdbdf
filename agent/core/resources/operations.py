"""Offer operations that reserve resources or manage persistent volumes on this agent.

The agent's checkpoint is the source of truth. An operation is checkpointed before its result is
reported, and every REGISTER lists the reservations so that a new master can rebuild them.

If an operation has an id, its status is resent until the framework acknowledges it. For other
operations, only failures are reported.
"""

from __future__ import annotations

from typing import Final

from agent.core.resources.volumes import apply_to_storage, block_volumes
from agent.core.state.agent_state import AgentState
from mesos_py.base.clock import Now
from mesos_py.errors import MesosPyError, TooLarge
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.resources.reservation_keys import is_reserved
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# Keeps REGISTER within the message size limit. The master enforces a lower limit.
MAX_RESERVED_BYTES: Final = 2 * 1024 * 1024
# Operations that can enlarge the list of reservations.
_GROWING: Final = (
    pb.Offer.Operation.RESERVE,
    pb.Offer.Operation.CREATE,
    pb.Offer.Operation.SHRINK_VOLUME,
)


def on_event(s: AgentState, event: agent_pb2.Event, now: Now) -> bool:
    """Handle APPLY_OPERATION or ACKNOWLEDGE_OPERATION. Return False for any other event."""
    if event.type == agent_pb2.Event.APPLY_OPERATION:
        apply(s, event.apply_operation, now)
    elif event.type == agent_pb2.Event.ACKNOWLEDGE_OPERATION:
        acknowledge(s, event.acknowledge_operation)
    else:
        return False
    return True


def apply(s: AgentState, event: agent_pb2.Event.ApplyOperation, now: Now) -> None:
    """Apply and checkpoint an operation atomically, or report it as OPERATION_DROPPED.

    The master has already applied it, so after a drop its view differs from the agent's.
    """
    operation = pb.Operation()
    operation.CopyFrom(event.operation)
    uuid = operation.uuid.value
    if not s.operations.is_new(uuid):
        s.drop("operation has come twice", operation=uuid.hex())
        return
    if event.HasField("framework_info"):
        # Record it even if this operation fails, because later ones may omit it.
        s.framework(event.framework_info)
    status = operation.latest_status
    status.operation_id.CopyFrom(operation.info.id)
    status.agent_id.value = s.agent_id
    status.uuid.value = uuid
    try:
        change = conversion_of(operation.info, s.total)
        total = change.apply(s.total)
        _require_capacity(s, operation, total)
        apply_to_storage(s, change)
    except MesosPyError as error:
        s.drop("operation not possible", operation=uuid.hex(), why=error.message)
        status.state, status.message = pb.OPERATION_DROPPED, error.message
        s.operations.add_dropped(operation)
        block_volumes(s, operation.info, error.message)
        return
    s.total = total
    s.journal.reserved(total)
    if operation.info.HasField("id"):
        status.state = pb.OPERATION_FINISHED
        s.operations.add(operation, now)


def _require_capacity(s: AgentState, operation: pb.Operation, total: Resources) -> None:
    """Raise TooLarge if the operation would make the REGISTER message too big."""
    if operation.info.HasField("id"):
        s.operations.require_capacity(operation)
    if operation.info.type not in _GROWING:
        return
    size = sum(len(name) for name in total.names() if is_reserved(name))
    if size > MAX_RESERVED_BYTES:
        text = f"the names of this agent's reservations would be {size} bytes"
        raise TooLarge(f"{text}, the limit is {MAX_RESERVED_BYTES}", field="reserved")


def acknowledge(s: AgentState, event: agent_pb2.Event.AcknowledgeOperation) -> None:
    """Handle a framework's acknowledgement of an operation status."""
    if not s.operations.acknowledge(event.uuid.value):
        s.drop("acknowledgement of an unknown operation", operation=event.uuid.value.hex())
