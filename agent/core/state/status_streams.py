"""Reliable delivery of status updates, with one ordered stream per task.

Only the oldest unacknowledged update (the head) is in flight. It is retried with backoff until the
framework acknowledges it, and resent when the agent registers or the scheduler resubscribes.
Updates are thus delivered at least once, and in order within each task.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from agent.core.state.effects import TaskKey
from agent.core.state.journal import Journal
from mesos_py.base.backoff import next_delay_s
from mesos_py.base.clock import Now
from mesos_py.base.timers import Timers
from mesos_py.model.task_states import is_terminal
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# Mesos: STATUS_UPDATE_RETRY_INTERVAL_MIN and _MAX.
FIRST_RETRY_S = 10.0
MAX_RETRY_S = 600.0
# Retry sooner once the task has ended: the master frees its resources on the `latest_state` that
# accompanies the head.
TERMINAL_RETRY_S = 1.0
# Batch size and interval for resending to a resubscribed scheduler, so that one framework cannot
# stall the agent or the master.
SLICE = 500
SLICE_S = 0.05
# Acknowledged uuids kept per task for duplicate detection. Executors only resend updates that the
# agent has not yet acknowledged to them.
MAX_REMEMBERED = 1000


class Ack(enum.Enum):
    """The result of handling an acknowledgement."""

    NEXT = "the head was acknowledged"
    ENDED = "the stream's terminal update was acknowledged"
    UNKNOWN = "acknowledgement for a task without updates"
    MISMATCH = "acknowledgement of another update than the one in flight"


@dataclass(slots=True)
class Stream:
    """The updates of one task that the framework has not acknowledged, oldest first."""

    queue: deque[pb.TaskStatus] = field(default_factory=deque)
    latest: pb.TaskState.ValueType = pb.TASK_STAGING
    # Uuids of queued and acknowledged updates, for duplicate detection.
    uuids: set[bytes] = field(default_factory=set)
    # Sequence numbers of the queued updates, used in checkpoint keys.
    numbers: deque[int] = field(default_factory=deque)
    next_number: int = 0
    # (sequence number, uuid) of recently acknowledged updates, oldest first.
    acked: deque[tuple[int, bytes]] = field(default_factory=deque)

    def append(self, status: pb.TaskStatus) -> int:
        number = self.next_number
        self.next_number += 1
        self.numbers.append(number)
        self.queue.append(status)
        self.uuids.add(status.uuid)
        return number

    interval_s: float = FIRST_RETRY_S
    due_s: float = 0.0


class UpdateStreams:
    """The status update streams of all tasks. `send` queues a call to the master."""

    def __init__(self, send: Callable[[agent_pb2.Call], None], journal: Journal) -> None:
        self._send = send
        self._journal = journal
        self._streams: dict[TaskKey, Stream] = {}
        self._timers: Timers[tuple[str, str, str]] = Timers()
        self._paused = True
        # Send time and size of the latest resend batch.
        self._slice_s = 0.0
        self._in_slice = 0

    def __len__(self) -> int:
        return len(self._streams)

    def __contains__(self, key: TaskKey) -> bool:
        return key in self._streams

    def __iter__(self) -> Iterator[TaskKey]:
        return iter(self._streams)

    def has(self, key: TaskKey, uuid: bytes) -> bool:
        """Return whether the task's stream has already seen this uuid."""
        stream = self._streams.get(key)
        return stream is not None and uuid in stream.uuids

    def ended(self, key: TaskKey) -> bool:
        """Return whether the task has an unacknowledged terminal update."""
        stream = self._streams.get(key)
        return stream is not None and is_terminal(stream.latest)

    def head(self, key: TaskKey) -> pb.TaskStatus | None:
        stream = self._streams.get(key)
        return stream.queue[0] if stream is not None and stream.queue else None

    def terminal(self, key: TaskKey) -> pb.TaskStatus | None:
        """Return the task's unacknowledged terminal update, if it has one."""
        stream = self._streams.get(key)
        last = stream.queue[-1] if stream is not None and stream.queue else None
        return last if last is not None and is_terminal(last.state) else None

    def waiting(self, key: TaskKey) -> int:
        """Return the number of unacknowledged updates for the task."""
        stream = self._streams.get(key)
        return len(stream.queue) if stream is not None else 0

    def add(
        self, key: TaskKey, status: pb.TaskStatus, latest: pb.TaskState.ValueType, now: Now
    ) -> None:
        """Checkpoint and queue an update. `latest` is the task's current state."""
        stream = self._streams.get(key)
        if stream is None:
            stream = self._streams[key] = Stream()
        stream.latest = latest
        self._journal.update(key, stream.append(status), status, latest)
        if self._paused:
            return
        if len(stream.queue) == 1:
            self._send_head(key, stream, FIRST_RETRY_S, now.monotonic_s)
        elif is_terminal(latest):
            retry_s = now.monotonic_s + TERMINAL_RETRY_S
            if retry_s < stream.due_s:
                stream.due_s = retry_s
                self._timers.set(("retry", *key), retry_s)

    def restore(
        self,
        key: TaskKey,
        acked: list[tuple[int, bytes]],
        waiting: list[tuple[int, pb.TaskStatus]],
        latest: pb.TaskState.ValueType,
    ) -> None:
        """Rebuild a stream from its acknowledged uuids and pending updates, both oldest first."""
        stream = self._streams[key] = Stream(latest=latest, acked=deque(acked))
        stream.uuids.update(uuid for _, uuid in acked)
        stream.next_number = acked[-1][0] + 1 if acked else 0
        for number, status in waiting:
            stream.next_number = number
            stream.append(status)

    def acknowledge(self, key: TaskKey, uuid: bytes, now: Now) -> Ack:
        stream = self._streams.get(key)
        if stream is None or not stream.queue:
            return Ack.UNKNOWN
        if stream.queue[0].uuid != uuid:
            return Ack.MISMATCH
        if is_terminal(stream.queue[0].state):
            self._close(key)
            return Ack.ENDED
        acknowledged = stream.queue.popleft()
        number = stream.numbers.popleft()
        self._journal.acknowledged(key, number, acknowledged, stream.latest)
        stream.acked.append((number, uuid))
        if len(stream.acked) > MAX_REMEMBERED:
            oldest, forgotten = stream.acked.popleft()
            stream.uuids.discard(forgotten)
            self._journal.remove_updates(key, [oldest])
        if stream.queue and not self._paused:
            self._send_head(key, stream, FIRST_RETRY_S, now.monotonic_s)
        else:
            self._timers.cancel(("retry", *key))
        return Ack.NEXT

    def pause(self) -> None:
        """Stop sending while disconnected from the master."""
        self._paused = True

    def resume(self, now: Now) -> None:
        """Resend the head of every stream after registration."""
        self._paused = False
        for key, stream in self._streams.items():
            if stream.queue:
                self._send_head(key, stream, FIRST_RETRY_S, now.monotonic_s)

    def resend_framework(self, framework_id: str, now: Now) -> None:
        """Resend a resubscribed framework's pending updates in batches, resetting their backoff."""
        if self._paused:
            return  # `resume` will send them
        if self._slice_s <= now.monotonic_s - SLICE_S:
            self._slice_s, self._in_slice = now.monotonic_s, 0
        for key, stream in self._streams.items():
            if key[0] != framework_id or not stream.queue:
                continue
            if self._in_slice >= SLICE:
                self._slice_s, self._in_slice = self._slice_s + SLICE_S, 0
            stream.interval_s = 0.0
            if self._slice_s <= now.monotonic_s:
                self._in_slice += 1
                self._send_head(key, stream, FIRST_RETRY_S, now.monotonic_s)
            elif self._slice_s < stream.due_s:
                self._in_slice += 1
                stream.due_s = self._slice_s
                self._timers.set(("retry", *key), stream.due_s)

    def drop_framework(self, framework_id: str) -> list[pb.TaskStatus]:
        """Close a removed framework's streams and return their pending terminal updates."""
        terminal: list[pb.TaskStatus] = []
        for key in [key for key in self._streams if key[0] == framework_id]:
            stream = self._streams[key]
            if stream.queue and is_terminal(stream.queue[-1].state):
                terminal.append(stream.queue[-1])
            self._close(key)
        return terminal

    def next_s(self) -> float | None:
        """Return the monotonic time at which to call `resend_due`, or None."""
        return None if self._paused else self._timers.next_s()

    def resend_due(self, now: Now) -> None:
        """Resend the updates that are due, with exponential backoff."""
        if self._paused:
            return
        for due in self._timers.due(now.monotonic_s):
            key = due[1:]
            stream = self._streams[key]
            interval_s = next_delay_s(stream.interval_s, MAX_RETRY_S, first_s=FIRST_RETRY_S)
            self._send_head(key, stream, interval_s, now.monotonic_s)

    def _send_head(self, key: TaskKey, stream: Stream, interval_s: float, now_s: float) -> None:
        stream.interval_s = interval_s
        stream.due_s = now_s + interval_s
        self._timers.set(("retry", *key), stream.due_s)
        call = agent_pb2.Call(type=agent_pb2.Call.UPDATE)
        # Fill in place, because constructor arguments are copied.
        update = call.update
        update.framework_id.value = key[0]
        update.latest_state = stream.latest
        update.status.CopyFrom(stream.queue[0])
        self._send(call)

    def _close(self, key: TaskKey) -> None:
        stream = self._streams.pop(key)
        self._timers.cancel(("retry", *key))
        self._journal.remove_updates(
            key, [*(number for number, _ in stream.acked), *stream.numbers]
        )
