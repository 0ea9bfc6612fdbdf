"""The I/O-free protocol state of an executor.

The shell opens a stream and writes `opening()`. It passes incoming events to `receive`, writes the
batches from `take_calls`, delivers `take_items` in order, and calls `lost` when the stream ends.

Every SUBSCRIBE repeats the unacknowledged status updates. It also lists tasks that have no
acknowledged update, because the agent may not know that they were delivered.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from mesos_py.base.bounded_set import Recent
from mesos_py.base.clock import Clock
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, MesosPyError, Refused, TooLarge
from mesos_py.model.task_states import TASK_STAGING, TASK_UNKNOWN, TERMINAL
from mesos_py.transport import rpc
from mesos_py.v1 import executor_pb2 as pb
from mesos_py.v1.types_pb2 import (
    AgentID,
    ExecutorID,
    FrameworkID,
    TaskGroupInfo,
    TaskInfo,
    TaskState,
    TaskStatus,
)

Call = pb.Call
Event = pb.Event

MAX_CALL_BYTES: Final = rpc.MAX_MESSAGE_BYTES - 64 * 1024
BATCH_CALLS: Final = 10_000
BATCH_BYTES: Final = 4 * 1024 * 1024
# Number of terminated task ids to remember.
REMEMBERED: Final = 10_000

_BASE_CALL_BYTES: Final = 256
_DELIVERED: Final = frozenset(
    {Event.SUBSCRIBED, Event.LAUNCH, Event.KILL, Event.MESSAGE, Event.SHUTDOWN}
)


@dataclass(frozen=True, slots=True)
class Disconnected:
    """Notification that the connection to the agent was lost.

    If `final` is true, there will be no reconnect and the executor must shut down.
    """

    reason: str
    final: bool


type Item = pb.Event | Disconnected


class ExecutorSession:
    """An executor's tasks, pending updates and outgoing calls. The owner must lock around it."""

    def __init__(
        self,
        framework_id: str,
        executor_id: str,
        *,
        clock: Clock,
        make_uuid: Callable[[], bytes],
        max_call_bytes: int = MAX_CALL_BYTES,
    ) -> None:
        self.framework_id = framework_id
        self.executor_id = executor_id
        self.agent_id = ""
        self.subscribed = False
        # The error that rules out resubscribing.
        self.fatal: MesosPyError | None = None
        self._clock = clock
        self._make_uuid = make_uuid
        self._max_call_bytes = max_call_bytes
        self._outgoing: deque[tuple[pb.Call, int]] = deque()
        self._items: list[Item] = []
        self._updates: dict[bytes, TaskStatus] = {}
        # Updates that were included in the current stream's SUBSCRIBE.
        self._sent_in_subscribe: frozenset[bytes] = frozenset()
        # Tasks without an acknowledged terminal update.
        self._tasks: dict[str, TaskInfo] = {}
        # Tasks without any acknowledged update.
        self._unacked_tasks: dict[str, None] = {}
        self._terminated: Recent[str, None] = Recent(REMEMBERED)

    @property
    def unacknowledged(self) -> int:
        """The number of unacknowledged status updates."""
        return len(self._updates)

    @property
    def writable(self) -> bool:
        """Whether `take_calls` would return a batch."""
        return self.subscribed and bool(self._outgoing)

    # ---- The stream ---------------------------------------------------------

    def opening(self) -> pb.Calls:
        """Return the SUBSCRIBE call that starts a new stream."""
        subscribe = Call.Subscribe(
            unacknowledged_tasks=[self._tasks[task_id] for task_id in self._unacked_tasks],
            unacknowledged_updates=[
                Call.Update(status=status) for status in self._updates.values()
            ],
            protocol_version=rpc.PROTOCOL_VERSION,
        )
        self._sent_in_subscribe = frozenset(self._updates)
        return pb.Calls(calls=[self._call(Call.SUBSCRIBE, subscribe=subscribe)])

    def receive(self, events: Iterable[pb.Event]) -> None:
        for event in events:
            kind = event.type
            if kind == Event.ACKNOWLEDGED:
                self._acknowledged(event.acknowledged.uuid)
            elif kind == Event.LAUNCH:
                if self._is_new(event.launch.task):
                    self._items.append(event)
            elif kind == Event.LAUNCH_GROUP:
                self._group_launched(event)
            elif kind == Event.ERROR:
                self.fatal = Refused(event.error.message)
            elif kind in _DELIVERED:
                if kind == Event.SUBSCRIBED:
                    self._subscribed(event)
                self._items.append(event)

    def lost(self, reason: str, *, final: bool) -> None:
        """Handle the end of the stream. `final` means that no reconnect will follow."""
        was_subscribed, self.subscribed = self.subscribed, False
        # Updates are resent from `_updates`; framework messages are best effort.
        self._outgoing.clear()
        if was_subscribed or final:
            self._items.append(Disconnected(reason, final))

    def take_calls(self) -> pb.Calls | None:
        """Remove and return the next batch of calls to write, or None if there is none."""
        if not self.writable:
            return None
        batch: list[pb.Call] = []
        total = 0
        while self._outgoing and len(batch) < BATCH_CALLS:
            call, size = self._outgoing[0]
            if batch and total + size > BATCH_BYTES:
                break
            self._outgoing.popleft()
            batch.append(call)
            total += size
        return pb.Calls(calls=batch)

    def take_items(self) -> list[Item]:
        """Remove and return the events to deliver to the executor, in order."""
        items, self._items = self._items, []
        return items

    # --- Events ----------------------------------------------------------------------------------

    def _subscribed(self, event: pb.Event) -> None:
        self.subscribed = True
        self.agent_id = event.subscribed.agent_info.id.value
        for uuid, status in self._updates.items():
            if uuid not in self._sent_in_subscribe:
                self._send_update(status)

    def _group_launched(self, event: pb.Event) -> None:
        given = event.launch_group.task_group.tasks
        tasks = [task for task in given if self._is_new(task)]
        if len(tasks) < len(given):
            group = TaskGroupInfo(tasks=tasks)
            event = Event(type=Event.LAUNCH_GROUP, launch_group=Event.LaunchGroup(task_group=group))
        if tasks:
            self._items.append(event)

    def _is_new(self, task: TaskInfo) -> bool:
        """Record a launched task. Return False if it is a duplicate sent after a reconnect."""
        task_id = task.task_id.value
        if task_id in self._tasks:
            return False
        self._tasks[task_id] = task
        self._unacked_tasks[task_id] = None
        return True

    def _acknowledged(self, uuid: bytes) -> None:
        status = self._updates.pop(uuid, None)
        if status is None:
            return
        task_id = status.task_id.value
        self._unacked_tasks.pop(task_id, None)
        if status.state in TERMINAL:
            self._tasks.pop(task_id, None)
            self._terminated.add(task_id, None)

    def kill_grace_s(self, kill: pb.Event.Kill) -> float | None:
        """Return the grace period of the KILL event, falling back to the task's kill policy."""
        if kill.kill_policy.HasField("grace_period"):
            return kill.kill_policy.grace_period.nanoseconds / 1e9
        task = self._tasks.get(kill.task_id.value)
        if task is not None and task.kill_policy.HasField("grace_period"):
            return task.kill_policy.grace_period.nanoseconds / 1e9
        return None

    # ---- Calls --------------------------------------------------------------

    def send_status(self, given: TaskStatus) -> TaskStatus:
        """Validate and queue a status update, and return the copy with all fields filled in."""
        task_id = check_id("status.task_id", given.task_id.value)
        if given.state in (TASK_STAGING, TASK_UNKNOWN):
            name = TaskState.Name(given.state)
            raise InvalidValue("status.state", name, "cannot be reported by an executor")
        if task_id not in self._tasks and task_id not in self._terminated:
            raise InvalidValue("status.task_id", task_id, "is not a task of this executor")
        status = TaskStatus()
        status.CopyFrom(given)
        status.uuid = self._make_uuid()
        status.source = TaskStatus.SOURCE_EXECUTOR
        status.executor_id.CopyFrom(ExecutorID(value=self.executor_id))
        if self.agent_id:
            status.agent_id.CopyFrom(AgentID(value=self.agent_id))
        if not status.HasField("timestamp"):
            status.timestamp = self._clock.now().wall_s
        if (size := status.ByteSize()) > self._max_call_bytes:
            raise TooLarge(
                f"the status is {size} bytes; the message limit is {self._max_call_bytes}",
                size=size,
                limit=self._max_call_bytes,
            )
        self._updates[status.uuid] = status
        if self.subscribed:
            self._send_update(status)
        return status

    def _send_update(self, status: TaskStatus) -> None:
        call = self._call(Call.UPDATE, update=Call.Update(status=status))
        self._outgoing.append((call, _BASE_CALL_BYTES + len(status.data)))

    def message(self, data: bytes) -> bool:
        """Queue a message for the scheduler, or drop it and return False if not subscribed."""
        if len(data) > self._max_call_bytes:
            raise TooLarge(
                f"data: {len(data)} bytes; the message limit is {self._max_call_bytes}",
                size=len(data),
                limit=self._max_call_bytes,
            )
        if not self.subscribed:
            return False
        self._outgoing.append(
            (
                self._call(Call.MESSAGE, message=Call.Message(data=data)),
                _BASE_CALL_BYTES + len(data),
            )
        )
        return True

    def _call(self, kind: pb.Call.Type.ValueType, **parts: object) -> pb.Call:
        return pb.Call(
            type=kind,
            framework_id=FrameworkID(value=self.framework_id),
            executor_id=ExecutorID(value=self.executor_id),
            **parts,  # type: ignore[arg-type]
        )


__all__ = ["Disconnected", "ExecutorSession", "Item"]
