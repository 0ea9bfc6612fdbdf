"""Reliable delivery of offer operation statuses to the master."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from agent.core.state.journal import Journal
from agent.core.state.status_streams import FIRST_RETRY_S, MAX_RETRY_S
from mesos_py.base.backoff import next_delay_s
from mesos_py.base.clock import Now
from mesos_py.base.timers import Timers
from mesos_py.errors import TooLarge, shortened
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# Number of recent operations remembered for duplicate detection.
MAX_REMEMBERED: Final = 1000
# Pending operations are listed in REGISTER, which must fit in one message.
MAX_WAITING_BYTES: Final = 4 * 1024 * 1024


class OperationUpdates:
    """Operation status updates that await acknowledgement. `send` queues a call to the master."""

    def __init__(self, send: Callable[[agent_pb2.Call], None], journal: Journal) -> None:
        self._send = send
        self._journal = journal
        self._waiting: dict[bytes, pb.Operation] = {}
        self._waiting_bytes = 0
        self._interval_s: dict[bytes, float] = {}
        self._seen: OrderedDict[bytes, None] = OrderedDict()
        self._timers: Timers[tuple[str, str]] = Timers()
        self._paused = True
        self._dropped: OrderedDict[bytes, pb.Operation] = OrderedDict()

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
            self._send_status(operation.uuid.value, FIRST_RETRY_S, now)

    def restore(self, operation: pb.Operation) -> None:
        """Track an unacknowledged operation without checkpointing or sending it."""
        self._waiting[operation.uuid.value] = operation
        self._waiting_bytes += operation.ByteSize()

    def require_capacity(self, operation: pb.Operation) -> None:
        """Raise TooLarge if tracking the operation would exceed MAX_WAITING_BYTES."""
        size = self._waiting_bytes + operation.ByteSize()
        if size > MAX_WAITING_BYTES:
            text = (
                f"{len(self._waiting)} operations on this agent were not acknowledged: {size} bytes"
            )
            raise TooLarge(f"{text}, the limit is {MAX_WAITING_BYTES}", field="operations")

    def dropped(self) -> Iterable[pb.Operation]:
        """Return summaries of dropped operations whose status the master may have missed."""
        return self._dropped.values()

    def add_dropped(self, operation: pb.Operation) -> None:
        """Report a dropped operation now and, if it has an id, again in the next REGISTER."""
        self._send(_update(operation))
        if not operation.info.HasField("id"):
            return
        status = pb.OperationStatus()
        status.CopyFrom(operation.latest_status)
        status.message = shortened(status.message)
        uuid = operation.uuid
        self._dropped[uuid.value] = pb.Operation(uuid=uuid, latest_status=status)
        if len(self._dropped) > MAX_REMEMBERED:
            self._dropped.popitem(last=False)

    def acknowledge(self, uuid: bytes) -> bool:
        """Stop tracking an acknowledged operation. Return False if it is unknown."""
        operation = self._waiting.pop(uuid, None)
        if operation is None:
            return False
        self._waiting_bytes -= operation.ByteSize()
        self._interval_s.pop(uuid, None)
        self._timers.cancel(("retry", uuid.hex()))
        self._journal.remove_operation(uuid)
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
        self._dropped.clear()
        for uuid in self._waiting:
            self._send_status(uuid, FIRST_RETRY_S, now)

    def resend_framework(self, framework_id: str, now: Now) -> None:
        """Resend a framework's pending statuses after its scheduler resubscribes."""
        for uuid, operation in self._waiting.items():
            if not self._paused and operation.framework_id.value == framework_id:
                self._send_status(uuid, FIRST_RETRY_S, now)

    def next_s(self) -> float | None:
        """Return the monotonic time at which to call `resend_due`, or None."""
        return None if self._paused else self._timers.next_s()

    def resend_due(self, now: Now) -> None:
        """Resend the statuses that are due, with exponential backoff."""
        if self._paused:
            return
        for _, text in self._timers.due(now.monotonic_s):
            uuid = bytes.fromhex(text)
            self._send_status(uuid, next_delay_s(self._interval_s[uuid], MAX_RETRY_S), now)

    def _send_status(self, uuid: bytes, retry_s: float, now: Now) -> None:
        self._interval_s[uuid] = retry_s
        self._timers.set(("retry", uuid.hex()), now.monotonic_s + retry_s)
        self._send(_update(self._waiting[uuid]))


def _update(operation: pb.Operation) -> agent_pb2.Call:
    update = agent_pb2.Call.UpdateOperation(operation=operation)
    return agent_pb2.Call(type=agent_pb2.Call.UPDATE_OPERATION, update_operation=update)
