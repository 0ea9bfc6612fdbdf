"""Broadcast cluster events to subscribers of the operator API.

The core is observed only while there are subscribers. A subscriber joins before its snapshot is
taken, so it misses nothing. Events that occur during the snapshot are sent after it and may already
be reflected in it.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Callable
from typing import Final

from master.api.operator import convert
from master.api.operator.visibility import Visibility
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, Task
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

log = logs.get("master.events")

# Above this limit, the principal with the most subscribers loses its oldest subscriber.
MAX_SUBSCRIBERS: Final = 1000
# Maximum events buffered while a subscriber's snapshot is being built.
MAX_BUFFERED: Final = 100_000

# Serializes an event for one media type.
type Encode = Callable[[op.Event], bytes]
# The framework and task that an event is about, which decide who may see it.
type _Subject = tuple[Framework | None, Task | None]
# (FrameworkInfo, connected, recovered); a change triggers FRAMEWORK_UPDATED.
type _Fingerprint = tuple[bytes, bool, bool]


class Subscriber:
    """The outgoing queue of one event stream client."""

    def __init__(
        self, encode: Encode, cut: Callable[[], None], caller: Caller = UNRESTRICTED
    ) -> None:
        self.caller = caller
        self.encode = encode
        self.queue: Outbox[bytes] = Outbox(on_overflow=lambda _: cut())
        # Events buffered until the snapshot is queued; None afterwards.
        self._buffered: list[bytes] | None = []

    def put(self, record: bytes) -> None:
        """Queue an event behind the snapshot."""
        if self._buffered is None:
            self.queue.put(record, len(record))
        elif len(self._buffered) < MAX_BUFFERED:
            self._buffered.append(record)
        else:
            self.queue.close("too many events occurred while the snapshot was built")

    def begin(self, *first: bytes) -> None:
        """Queue the initial records, followed by the events buffered so far."""
        early, self._buffered = self._buffered, None
        # Count these as one byte: a large snapshot does not indicate a slow reader.
        for record in first:
            self.queue.put(record, 1)
        for record in early or ():
            self.queue.put(record, len(record))


class EventPublisher:
    """An `Observer` of the core that publishes operator events. Use from a single event loop."""

    def __init__(self, cluster: Callable[[], Cluster]) -> None:
        self._cluster = cluster
        self._subscribers: OrderedDict[Subscriber, None] = OrderedDict()
        self._ended = False
        # Event factories, evaluated in order after the current core step.
        self._pending: list[tuple[Callable[[], op.Event | None], _Subject]] = []
        self._agents: set[str] = set()
        self._frameworks: dict[str, _Fingerprint] = {}
        self.sent = 0

    def __len__(self) -> int:
        return len(self._subscribers)

    # --- Subscribers -----------------------------------------------------------------------------

    def join(self, subscriber: Subscriber) -> None:
        """Add a subscriber, evicting one if there are too many."""
        if self._ended:
            subscriber.queue.close("the leadership has ended")
            return
        if not self._subscribers:
            self._begin()
        self._subscribers[subscriber] = None
        while len(self._subscribers) > MAX_SUBSCRIBERS:
            counts = Counter(each.caller.principal for each in self._subscribers)
            oldest = max(self._subscribers, key=lambda each: counts[each.caller.principal])
            del self._subscribers[oldest]
            oldest.queue.close(f"there are more than {MAX_SUBSCRIBERS} subscribers")

    def leave(self, subscriber: Subscriber) -> None:
        """Remove a subscriber. Idempotent."""
        self._subscribers.pop(subscriber, None)
        if not self._subscribers:
            self._cluster().observer = None
            self._agents.clear()
            self._frameworks.clear()
            self._pending.clear()

    def end(self) -> None:
        """Close all streams because leadership has ended. Idempotent."""
        self._ended = True
        for subscriber in list(self._subscribers):
            subscriber.queue.close("the leadership has ended")
            self.leave(subscriber)

    def _begin(self) -> None:
        c = self._cluster()
        self._agents = {each.agent_id for each in c.agents.values() if each.unreachable is None}
        self._frameworks = {each.framework_id: _fingerprint(each) for each in c.frameworks.values()}
        c.observer = self

    # --- Observer callbacks ----------------------------------------------------------------------

    def task_added(self, task: Task) -> None:
        event = op.Event(type=op.Event.TASK_ADDED)
        event.task_added.task.CopyFrom(convert.task_message(task))
        self._defer(lambda: event, self._subject(task))

    def task_updated(self, task: Task, status: pb.TaskStatus) -> None:
        event = op.Event(type=op.Event.TASK_UPDATED)
        update = event.task_updated
        update.framework_id.value = task.framework_id
        update.status.CopyFrom(status)
        # These fields may be large, and only the framework needs them.
        update.status.ClearField("data")
        update.status.ClearField("venv_versions")
        update.state = status.state
        self._defer(lambda: event, self._subject(task))

    def agent_changed(self, agent: Agent) -> None:
        self._defer(lambda: self._agent_added_event(agent))

    def agent_removed(self, agent_id: str) -> None:
        self._defer(lambda: self._agent_removed_event(agent_id))

    def framework_changed(self, framework: Framework) -> None:
        self._defer(lambda: self._framework_event(framework), (framework, None))

    def framework_removed(self, framework: Framework) -> None:
        self._defer(lambda: self._framework_removed_event(framework), (framework, None))

    def _agent_added_event(self, agent: Agent) -> op.Event | None:
        c, agent_id = self._cluster(), agent.agent_id
        here = c.agents.get(agent_id) is agent and agent.unreachable is None
        if not here or agent_id in self._agents:
            return None
        self._agents.add(agent_id)
        event = op.Event(type=op.Event.AGENT_ADDED)
        event.agent_added.agent.CopyFrom(convert.agent_message(c, agent))
        return event

    def _agent_removed_event(self, agent_id: str) -> op.Event | None:
        if agent_id not in self._agents:
            return None
        self._agents.discard(agent_id)
        event = op.Event(type=op.Event.AGENT_REMOVED)
        event.agent_removed.agent_id.value = agent_id
        return event

    def _framework_event(self, framework: Framework) -> op.Event | None:
        c, framework_id = self._cluster(), framework.framework_id
        if c.frameworks.get(framework_id) is not framework:
            return None
        before, known = self._frameworks.get(framework_id), _fingerprint(framework)
        if before == known:
            return None
        self._frameworks[framework_id] = known
        message = convert.framework_message(c, framework)
        if before is None:
            event = op.Event(type=op.Event.FRAMEWORK_ADDED)
            event.framework_added.framework.CopyFrom(message)
        else:
            event = op.Event(type=op.Event.FRAMEWORK_UPDATED)
            event.framework_updated.framework.CopyFrom(message)
        return event

    def _framework_removed_event(self, framework: Framework) -> op.Event | None:
        if self._frameworks.pop(framework.framework_id, None) is None:
            return None
        event = op.Event(type=op.Event.FRAMEWORK_REMOVED)
        event.framework_removed.framework_info.CopyFrom(framework.info)
        return event

    # --- Sending ---------------------------------------------------------------------------------

    def _subject(self, task: Task) -> _Subject:
        c = self._cluster()
        return c.frameworks.get(task.framework_id) or c.completed_frameworks.get(
            task.framework_id
        ), task

    def _defer(self, make: Callable[[], op.Event | None], subject: _Subject = (None, None)) -> None:
        if not self._pending:
            asyncio.get_running_loop().call_soon(self.flush)
        self._pending.append((make, subject))

    def flush(self) -> None:
        """Publish the pending events. Scheduled automatically after each core step."""
        pending, self._pending = self._pending, []
        for make, subject in pending:
            try:
                event = make()
                if event is not None:
                    self._send(event, subject)
            except Exception:
                # One failing event must not block the others.
                log.exception("event failed")

    def _send(self, event: op.Event, subject: _Subject) -> None:
        self.sent += 1
        # Filter before encoding, which changes the event.
        views = {each: Visibility(each.caller) for each in self._subscribers}
        distinct = {view.key: view for view in views.values()}
        events = {key: _filtered(event, subject, view) for key, view in distinct.items()}
        encoded: dict[tuple[Encode, int], bytes] = {}
        for subscriber, view in views.items():
            if (visible := events[view.key]) is not None:
                key = (subscriber.encode, id(visible))
                if key not in encoded:
                    encoded[key] = subscriber.encode(visible)
                subscriber.put(encoded[key])


def _filtered(event: op.Event, subject: _Subject, view: Visibility) -> op.Event | None:
    """Return the part of an event that `view` includes."""
    framework, task = subject
    if view.everything:
        return event
    if task is not None:
        return event if framework is not None and view.task(framework, task) else None
    if framework is not None:
        return event if view.framework(framework.info) else None
    if event.type != op.Event.AGENT_ADDED:
        return event
    copy = op.Event()
    copy.CopyFrom(event)
    view.filter_agent(copy.agent_added.agent)
    return copy


def _fingerprint(framework: Framework) -> _Fingerprint:
    return framework.info.SerializeToString(), framework.connected, framework.recovered
