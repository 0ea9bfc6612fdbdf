"""Registry of executor event streams, shared by the gRPC and HTTP transports.

Each executor has at most one stream. A new subscription replaces the previous one.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

from agent.core.state.effects import ExecutorKey
from agent.core.tasks.executors import SubscriptionStatus
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import executor_pb2
from mesos_py.v1 import types_pb2 as pb

Call = executor_pb2.Call
Event = executor_pb2.Event

# Rejection reason for failures that are not the executor's fault.
INTERNAL: Final = "internal error; see the agent's log"


class Stream(Protocol):
    """Outgoing event queue of one executor: an Outbox or a wrapper around one."""

    def put(self, item: Event, size: int, /) -> bool: ...

    def close(self, reason: str, *, drain: bool = True) -> None: ...


class ExecutorEvents(Protocol):
    """Handler for executor calls. Its methods are called on the event loop."""

    def executor_status(self, key: ExecutorKey) -> SubscriptionStatus:
        """Return whether the executor is known and subscribed."""
        ...

    def executor_subscribed(self, key: ExecutorKey, call: Call.Subscribe) -> str | None:
        """Handle SUBSCRIBE. Return the rejection reason, or None if accepted."""
        ...

    def executor_update(self, key: ExecutorKey, status: pb.TaskStatus) -> str | None: ...

    def executor_message(self, key: ExecutorKey, data: bytes) -> None: ...

    def executor_disconnected(self, key: ExecutorKey) -> None: ...

    def flush_executor_events(self) -> None:
        """Run the effects of the calls handled since the last flush."""
        ...


class ExecutorStreams:
    """The streams of executors, by (framework id, executor id)."""

    def __init__(self, events: ExecutorEvents) -> None:
        self.events = events
        self._streams: dict[ExecutorKey, Stream] = {}

    def send(self, key: ExecutorKey, event: Event) -> None:
        stream = self._streams.get(key)
        if stream is not None:
            # Count the real size, because both tasks and messages can be large.
            stream.put(event, 512 + event.ByteSize())

    def close_stream(self, key: ExecutorKey, reason: str) -> None:
        """Close the executor's stream after its queued events have been sent."""
        stream = self._streams.get(key)
        if stream is not None:
            stream.close(reason)

    def close(self, reason: str) -> None:
        """Close all streams on agent shutdown."""
        for stream in self._streams.values():
            stream.close(reason)

    def subscribed(self, key: ExecutorKey, call: Call.Subscribe, stream: Stream) -> str | None:
        """Register the stream, replacing any previous one. Return the rejection reason, if any."""
        before = self._streams.get(key)
        self._streams[key] = stream
        refusal = self.events.executor_subscribed(key, call)
        if refusal is not None:
            if before is None:
                del self._streams[key]
            else:
                self._streams[key] = before
            return refusal
        if before is not None:
            before.close("the executor reconnected", drain=False)
        self.events.flush_executor_events()
        return None

    def lost(self, key: ExecutorKey, stream: Stream) -> None:
        """Unregister a closed stream and report the executor as disconnected."""
        # If the executor reconnected, the stream has already been replaced.
        if self._streams.get(key) is stream:
            del self._streams[key]
            self.events.executor_disconnected(key)
            self.events.flush_executor_events()


def new_stream() -> Outbox[Event]:
    """Create an outbox that cancels the current handler if the executor reads too slowly."""
    handler = asyncio.current_task()

    def cut_off(_reason: str) -> None:
        if handler is not None:
            handler.cancel()

    return Outbox(on_overflow=cut_off)
