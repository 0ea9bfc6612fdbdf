"""Offer operations that reserve resources or manage persistent volumes on this agent.

The agent's checkpoint is the source of truth. An operation is checkpointed before its result is
reported, and every REGISTER lists the reservations so that a new master can rebuild them.

If an operation has an id, its status is resent until the framework acknowledges it. For other
operations, only failures are reported.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Final

from agent.core.resources.volumes import carry_out, doubt
from agent.core.state.journal import Journal
from agent.core.state.status_streams import FIRST_RETRY_S, MAX_RETRY_S
from agent.core.state.timers import Timers
from mesos_py.base.clock import Now
from mesos_py.errors import MesosPyError, TooLarge, shortened
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.resources.reservation_keys import is_reserved
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

if TYPE_CHECKING:
    from agent.core.state.agent_state import AgentState

# Number of recent operations remembered for duplicate detection.
MAX_REMEMBERED: Final = 1000
# Keeps REGISTER within the message size limit. The master enforces a lower limit.
MAX_RESERVED_BYTES: Final = 2 * 1024 * 1024
MAX_WAITING_BYTES: Final = 4 * 1024 * 1024
# Operations that can enlarge the list of reservations.
_LONGER: Final = (
    pb.Offer.Operation.RESERVE,
    pb.Offer.Operation.CREATE,
    pb.Offer.Operation.SHRINK_VOLUME,
)


class Operations:
    """Operation status updates that await acknowledgement. `send` queues a call to the master."""

    def __init__(self, send: Callable[[agent_pb2.Call], None], journal: Journal) -> None:
        self._send = send
        self._journal = journal
        self._waiting: dict[bytes, pb.Operation] = {}
        self._waiting_bytes = 0
        self._interval_s: dict[bytes, float] = {}
        self._seen: OrderedDict[bytes, None] = OrderedDict()
        self._timers = Timers()
        self._paused = True
        self._not_done: OrderedDict[bytes, pb.Operation] = OrderedDict()

    def __iter__(self) -> Iterator[pb.Operation]:
        return iter(self._waiting.values())

    def frameworks(self) -> set[str]:
        """Return the ids of frameworks with unacknowledged operations."""
        return {each.framework_id.value for each in self._waiting.values()}

    def is_new(self, uuid: bytes) -> bool:
        """Record an operation's uuid, returning False if it was seen recently."""
        if uuid in self._seen or uuid in self._waiting:
            return False
        self._seen[uuid] = None
        if len(self._seen) > MAX_REMEMBERED:
            self._seen.popitem(last=False)
        return True

    def add(self, operation: pb.Operation, now: Now) -> None:
        """Checkpoint an operation and send its `latest_status` until it is acknowledged."""
        self.restore(operation)
        self._journal.operation(operation)
        if not self._paused:
            self._tell(operation.uuid.value, FIRST_RETRY_S, now)

    def restore(self, operation: pb.Operation) -> None:
        """Track an unacknowledged operation without checkpointing or sending it."""
        self._waiting[operation.uuid.value] = operation
        self._waiting_bytes += operation.ByteSize()

    def require_room(self, operation: pb.Operation) -> None:
        """Raise TooLarge if tracking the operation would exceed MAX_WAITING_BYTES."""
        size = self._waiting_bytes + operation.ByteSize()
        if size > MAX_WAITING_BYTES:
            text = (
                f"{len(self._waiting)} operations on this agent were not acknowledged: {size} bytes"
            )
            raise TooLarge(f"{text}, the limit is {MAX_WAITING_BYTES}", field="operations")

    def not_done(self) -> Iterable[pb.Operation]:
        """Return summaries of dropped operations whose status the master may have missed."""
        return self._not_done.values()

    def add_not_done(self, operation: pb.Operation) -> None:
        """Report a dropped operation now and, if it has an id, again in the next REGISTER."""
        self._send(_update(operation))
        if not operation.info.HasField("id"):
            return
        status = pb.OperationStatus()
        status.CopyFrom(operation.latest_status)
        status.message = shortened(status.message)
        uuid = operation.uuid
        self._not_done[uuid.value] = pb.Operation(uuid=uuid, latest_status=status)
        if len(self._not_done) > MAX_REMEMBERED:
            self._not_done.popitem(last=False)

    def acknowledge(self, uuid: bytes) -> bool:
        """Stop tracking an acknowledged operation. Return False if it is unknown."""
        operation = self._waiting.pop(uuid, None)
        if operation is None:
            return False
        self._waiting_bytes -= operation.ByteSize()
        self._interval_s.pop(uuid, None)
        self._timers.cancel((uuid.hex(),))
        self._journal.no_operation(uuid)
        return True

    def drop_framework(self, framework_id: str) -> None:
        """Discard a removed framework's pending statuses. Its reservations remain."""
        for operation in list(self._waiting.values()):
            if operation.framework_id.value == framework_id:
                self.acknowledge(operation.uuid.value)

    def pause(self) -> None:
        """Stop sending while disconnected from the master."""
        self._paused = True

    def resume(self, now: Now) -> None:
        """Resend all pending statuses after registration."""
        self._paused = False
        self._not_done.clear()
        for uuid in self._waiting:
            self._tell(uuid, FIRST_RETRY_S, now)

    def repeat_framework(self, framework_id: str, now: Now) -> None:
        """Resend a framework's pending statuses after its scheduler resubscribes."""
        for uuid, operation in self._waiting.items():
            if not self._paused and operation.framework_id.value == framework_id:
                self._tell(uuid, FIRST_RETRY_S, now)

    def next_s(self) -> float | None:
        """Return the monotonic time at which to call `repeat`, or None."""
        return None if self._paused else self._timers.next_s()

    def repeat(self, now: Now) -> None:
        """Resend the statuses that are due, with exponential backoff."""
        if self._paused:
            return
        for (text,) in self._timers.due(now.monotonic_s):
            uuid = bytes.fromhex(text)
            self._tell(uuid, min(MAX_RETRY_S, self._interval_s[uuid] * 2), now)

    def _tell(self, uuid: bytes, again_s: float, now: Now) -> None:
        self._interval_s[uuid] = again_s
        self._timers.set((uuid.hex(),), now.monotonic_s + again_s)
        self._send(_update(self._waiting[uuid]))


def _update(operation: pb.Operation) -> agent_pb2.Call:
    told = agent_pb2.Call.UpdateOperation(operation=operation)
    return agent_pb2.Call(type=agent_pb2.Call.UPDATE_OPERATION, update_operation=told)


def on_event(s: AgentState, event: agent_pb2.Event, now: Now) -> bool:
    """Handle APPLY_OPERATION or ACKNOWLEDGE_OPERATION. Return False for any other event."""
    if event.type == agent_pb2.Event.APPLY_OPERATION:
        apply(s, event.apply_operation, now)
    elif event.type == agent_pb2.Event.ACKNOWLEDGE_OPERATION:
        acknowledge(s, event.acknowledge_operation)
    else:
        return False
    return True


def apply(s: AgentState, order: agent_pb2.Event.ApplyOperation, now: Now) -> None:
    """Apply and checkpoint an operation atomically, or report it as OPERATION_DROPPED.

    The master has already applied it, so after a drop its view differs from the agent's.
    """
    operation = pb.Operation()
    operation.CopyFrom(order.operation)
    uuid = operation.uuid.value
    if not s.operations.is_new(uuid):
        s.drop("operation has come twice", operation=uuid.hex())
        return
    if order.HasField("framework_info"):
        # Record it even if this operation fails, because later ones may omit it.
        s.framework(order.framework_info)
    status = operation.latest_status
    status.operation_id.CopyFrom(operation.info.id)
    status.agent_id.value = s.agent_id
    status.uuid.value = uuid
    try:
        change = conversion_of(operation.info, s.total)
        total = change.apply(s.total)
        _require_room(s, operation, total)
        carry_out(s, change)
    except MesosPyError as error:
        s.drop("operation not possible", operation=uuid.hex(), why=error.message)
        status.state, status.message = pb.OPERATION_DROPPED, error.message
        s.operations.add_not_done(operation)
        doubt(s, operation.info, error.message)
        return
    s.total = total
    s.journal.reserved(total)
    if operation.info.HasField("id"):
        status.state = pb.OPERATION_FINISHED
        s.operations.add(operation, now)


def _require_room(s: AgentState, operation: pb.Operation, total: Resources) -> None:
    """Raise TooLarge if the operation would make the REGISTER message too big."""
    if operation.info.HasField("id"):
        s.operations.require_room(operation)
    if operation.info.type not in _LONGER:
        return
    size = sum(len(name) for name in total.names() if is_reserved(name))
    if size > MAX_RESERVED_BYTES:
        text = f"the names of this agent's reservations would be {size} bytes"
        raise TooLarge(f"{text}, the limit is {MAX_RESERVED_BYTES}", field="reserved")


def acknowledge(s: AgentState, event: agent_pb2.Event.AcknowledgeOperation) -> None:
    """Handle a framework's acknowledgement of an operation status."""
    if not s.operations.acknowledge(event.uuid.value):
        s.drop("acknowledgement of an unknown operation", operation=event.uuid.value.hex())
