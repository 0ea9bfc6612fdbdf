"""Status updates for offer operations that have a framework-assigned ID, as in Mesos v1.

The agent checkpoints an operation and retries its status until the framework acknowledges it. The
master tracks the operation until then, and relearns it from the agent after a failover. Operations
without an ID get no status updates.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, Operation
from mesos_py.base.clock import Now
from mesos_py.base.ids import MAX_ID_BYTES, UUID_BYTES
from mesos_py.errors import InvalidValue, MesosPyError, TooLarge, shortened, shown
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

# Bounded because every registration includes the agent's unacknowledged operations.
MAX_WAITING_BYTES: Final = 1024 * 1024
# Per framework and agent.
MAX_WAITING: Final = 1000
# The operation may still have been applied; later offers show whether it was.
_NOT_KNOWN: Final = "unknown to the agent: it never arrived, or its record was damaged"
type State = pb.OperationState.ValueType

# --- To the agent --------------------------------------------------------------------------------


class Unacknowledged(NamedTuple):
    """The total size of an agent's unacknowledged operations, and one framework's count."""

    size_bytes: int
    number: int

    def with_operation(self, agent: Agent, operation: pb.Offer.Operation) -> Unacknowledged:
        """Return the totals with one more operation.

        Raises InvalidValue for an empty or overlong ID, and TooLarge if a limit is exceeded. As in
        Mesos, IDs may contain any characters and need not be unique.
        """
        operation_id = operation.id.value
        if not operation_id:
            raise InvalidValue("operations.id", operation_id, "must not be empty")
        if len(operation_id.encode()) > MAX_ID_BYTES:
            reason = f"is longer than {MAX_ID_BYTES} bytes"
            raise InvalidValue("operations.id", operation_id, reason)
        after = Unacknowledged(self.size_bytes + operation.ByteSize(), self.number + 1)
        if after.number > MAX_WAITING or after.size_bytes > MAX_WAITING_BYTES:
            text = f"operations.id: {shown(operation_id)}: the outcome of {self.number} operations"
            where = f"on agent {agent.agent_id}"
            raise TooLarge(f"{text} {where} was not acknowledged", field="operations.id")
        return after


def resources_of(operation: pb.Offer.Operation) -> Iterator[pb.Resource]:
    """Yield the resources named by a reservation or volume operation."""
    yield from operation.reserve.resources
    yield from operation.unreserve.resources
    yield from operation.create.volumes
    yield from operation.destroy.volumes
    if operation.HasField("grow_volume"):
        yield operation.grow_volume.volume
        yield operation.grow_volume.addition
    if operation.HasField("shrink_volume"):
        yield operation.shrink_volume.volume


def set_allocation_role(operation: pb.Offer.Operation, role: str) -> None:
    """Fill in missing allocation roles, which agents, operators and later masters rely on."""
    for resource in resources_of(operation):
        if not resource.allocation_info.role:
            resource.allocation_info.role = role


def count_unacknowledged(agent: Agent, framework: Framework) -> Unacknowledged:
    operations = agent.operations.values()
    own = [each for each in operations if each.framework_id == framework.framework_id]
    return Unacknowledged(sum(each.message.ByteSize() for each in operations), len(own))


def send_to_agent(
    c: Cluster,
    agent: Agent,
    framework: Framework | None,
    info: pb.Offer.Operation,
    *,
    describe: bool = True,
) -> None:
    """Send the agent an operation that the master has already applied.

    `describe` includes the FrameworkInfo, which the agent needs to report the status.
    """
    message = pb.Operation(info=info, uuid=pb.UUID(value=c.ids.uuid()))
    message.agent_id.value = agent.agent_id
    event = agent_pb2.Event(type=agent_pb2.Event.APPLY_OPERATION)
    if framework is not None:
        message.framework_id.value = framework.framework_id
    event.apply_operation.operation.CopyFrom(message)
    if framework is not None and info.HasField("id"):
        if describe:
            event.apply_operation.framework_info.CopyFrom(framework.info)
        message.latest_status.operation_id.CopyFrom(info.id)
        message.latest_status.state = pb.OPERATION_PENDING
        message.latest_status.agent_id.value = agent.agent_id
        _remember(agent, framework, message)
    c.to_agent(agent, event)


def _remember(agent: Agent, framework: Framework, message: pb.Operation) -> None:
    operation = Operation(framework.framework_id, agent.agent_id, message)
    agent.operations[operation.uuid] = operation
    known = framework.operations.get(operation.uuid)
    if known is not None and known.operation_id != operation.operation_id:
        _unindex(framework, known)
    framework.operations[operation.uuid] = operation
    framework.operations_by_id.setdefault(operation.operation_id, {})[operation.uuid] = operation


def _forget(c: Cluster, operation: Operation, now: Now) -> None:
    agent, framework = c.agents.get(operation.agent_id), c.frameworks.get(operation.framework_id)
    if agent is not None:
        agent.operations.pop(operation.uuid, None)
        c.schedule_drain_check(agent.agent_id, now)
    known = framework.operations.pop(operation.uuid, None) if framework is not None else None
    if framework is not None and known is not None:
        _unindex(framework, known)


def _unindex(framework: Framework, operation: Operation) -> None:
    same_id = framework.operations_by_id[operation.operation_id]
    del same_id[operation.uuid]
    if not same_id:
        del framework.operations_by_id[operation.operation_id]


def _acknowledge(c: Cluster, agent: Agent, uuid: bytes) -> None:
    event = agent_pb2.Event(type=agent_pb2.Event.ACKNOWLEDGE_OPERATION)
    event.acknowledge_operation.uuid.value = uuid
    c.to_agent(agent, event)


# --- From the agent ------------------------------------------------------------------------------


def on_update(c: Cluster, agent: Agent, call: agent_pb2.Call.UpdateOperation, now: Now) -> bool:
    """Handle a possibly repeated UPDATE_OPERATION from an agent.

    Returns False if the operation failed. The master's record of the agent's resources is then
    wrong, and the agent must re-register.
    """
    message = call.operation
    uuid, framework_id = message.uuid.value, message.framework_id.value
    if message.latest_status.state != pb.OPERATION_FINISHED:
        why = shortened(message.latest_status.message)
        c.drop("operation-not-done", agent=agent.agent_id, why=why)
        operation = agent.operations.get(uuid)
        if operation is not None:
            _finish(c, operation, message.latest_status.state, why, now)
        return False
    framework = c.frameworks.get(framework_id)
    if framework is None or not message.info.HasField("id"):
        # No framework will acknowledge this status.
        c.drop("operation-of-nobody", framework=framework_id, agent=agent.agent_id)
        _acknowledge(c, agent, uuid)
        return True
    if uuid not in agent.operations:
        # All unacknowledged operations are tracked, so this retry crossed its acknowledgement.
        c.drop("operation-acknowledged-already", framework=framework_id, agent=agent.agent_id)
        _acknowledge(c, agent, uuid)
        return True
    copy = _normalized_copy(agent, message)
    _remember(agent, framework, copy)
    status = pb.OperationStatus()
    status.CopyFrom(copy.latest_status)
    _send_status(c, framework, status)
    return True


def _normalized_copy(agent: Agent, message: pb.Operation) -> pb.Operation:
    copy = pb.Operation()
    copy.CopyFrom(message)
    copy.latest_status.operation_id.CopyFrom(copy.info.id)
    copy.latest_status.agent_id.value = agent.agent_id
    return copy


def merge_report(
    c: Cluster,
    agent: Agent,
    named: Iterable[pb.Operation],
    not_done: Mapping[bytes, str],
    now: Now,
) -> None:
    """Adopt the operations that a registering agent reports, and drop the others.

    The agent resends each status itself. Unreported pending operations failed or never arrived.
    """
    reported = {each.uuid.value: each for each in named}
    for uuid, operation in list(agent.operations.items()):
        if uuid in reported:
            continue
        if operation.pending:
            why = not_done.get(uuid) or _NOT_KNOWN
            _finish(c, operation, pb.OPERATION_DROPPED, why, now)
        else:
            _forget(c, operation, now)
    for uuid, message in reported.items():
        framework = c.frameworks.get(message.framework_id.value)
        if framework is None:
            _acknowledge(c, agent, uuid)
            continue
        _remember(agent, framework, _normalized_copy(agent, message))


def agent_lost(c: Cluster, agent: Agent, state: State | None, why: str, now: Now) -> None:
    """Forget a lost agent's operations, reporting `state` to their frameworks if given."""
    for operation in list(agent.operations.values()):
        if state is None:
            _forget(c, operation, now)
        else:
            _finish(c, operation, state, why, now)


def _finish(c: Cluster, operation: Operation, state: State, why: str, now: Now) -> None:
    _forget(c, operation, now)
    framework = c.frameworks.get(operation.framework_id)
    if framework is not None:
        status = _status(operation.operation_id, state, why)
        status.agent_id.value = operation.agent_id
        _send_status(c, framework, status)


# --- From and to the framework -------------------------------------------------------------------


def fail(
    c: Cluster, framework: Framework, operation: pb.Offer.Operation, error: MesosPyError, now: Now
) -> None:
    """Reject an operation with REFUSED, and also with OPERATION_ERROR if it has an ID."""
    c.refuse_call(framework, sched.Call.ACCEPT, error, now)
    refuse(c, framework, operation, error)


def refuse(
    c: Cluster, framework: Framework, operation: pb.Offer.Operation, error: MesosPyError
) -> None:
    """Send OPERATION_ERROR, unless the ID is in use by an operation of a duplicate call."""
    operation_id = operation.id.value
    if operation.HasField("id") and _by_id(framework, operation_id) is None:
        _send_status(
            c, framework, _status(operation_id, pb.OPERATION_ERROR, shortened(error.message))
        )


def _by_id(framework: Framework, operation_id: str) -> Operation | None:
    """Return the framework's most recent operation with this ID."""
    same_id = framework.operations_by_id.get(operation_id)
    return next(reversed(same_id.values())) if same_id else None


def _status(operation_id: str, state: State, why: str) -> pb.OperationStatus:
    status = pb.OperationStatus(state=state, message=why)
    status.operation_id.value = operation_id
    return status


def _send_status(c: Cluster, framework: Framework, status: pb.OperationStatus) -> None:
    update = sched.Event.UpdateOperationStatus(status=status)
    event = sched.Event(type=sched.Event.UPDATE_OPERATION_STATUS, update_operation_status=update)
    c.to_framework(framework, event)


def acknowledge(
    c: Cluster, framework: Framework, call: sched.Call.AcknowledgeOperationStatus, now: Now
) -> None:
    """Handle ACKNOWLEDGE_OPERATION_STATUS.

    As in Mesos, it is dropped while the agent is disconnected; the agent resends the status.
    """
    if len(call.uuid) != UUID_BYTES:
        error = InvalidValue("uuid", call.uuid.hex(), "must be 16 bytes")
        c.refuse_call(framework, sched.Call.ACKNOWLEDGE_OPERATION_STATUS, error, now)
        return
    operation = framework.operations.get(call.uuid)
    agent = c.agents.get(operation.agent_id) if operation is not None else None
    if operation is None or agent is None:
        reason = "acknowledge-unknown-operation"
    elif operation.pending:
        reason = "acknowledge-pending-operation"
    elif not agent.connected:
        reason = "acknowledge-operation-agent-away"
    else:
        _acknowledge(c, agent, operation.uuid)
        _forget(c, operation, now)
        return
    c.drop(reason, framework=framework.framework_id, operation=call.operation_id.value)


def forget_framework(c: Cluster, framework: Framework, now: Now) -> None:
    """Forget a removed framework's operations. Its reservations remain."""
    for operation in list(framework.operations.values()):
        _forget(c, operation, now)


def reconcile(c: Cluster, framework: Framework, call: sched.Call.ReconcileOperations) -> None:
    """Send the status of each listed operation, or of all operations if none is listed."""
    if not call.operations:
        for operation in framework.operations.values():
            _send_status(c, framework, _latest_status(operation))
        return
    for request in call.operations:
        known = _by_id(framework, request.operation_id.value)
        if known is not None:
            _send_status(c, framework, _latest_status(known))
            continue
        why = "reconciliation: unknown to the master"
        status = _status(request.operation_id.value, _state(c, request.agent_id.value), why)
        if request.HasField("agent_id"):
            status.agent_id.value = request.agent_id.value
        if request.HasField("resource_provider_id"):
            status.resource_provider_id.value = request.resource_provider_id.value
        _send_status(c, framework, status)


def _latest_status(operation: Operation) -> pb.OperationStatus:
    """Return the latest status without its UUID, so that it needs no acknowledgement."""
    status = pb.OperationStatus()
    status.CopyFrom(operation.message.latest_status)
    status.ClearField("uuid")
    return status


def _state(c: Cluster, agent_id: str) -> State:
    if agent_id in c.expected or agent_id in c.admissions:
        return pb.OPERATION_RECOVERING
    if agent_id in c.gone:
        return pb.OPERATION_GONE_BY_OPERATOR
    agent = c.agents.get(agent_id)
    if agent is not None and agent.unreachable is not None:
        return pb.OPERATION_UNREACHABLE
    return pb.OPERATION_UNKNOWN
