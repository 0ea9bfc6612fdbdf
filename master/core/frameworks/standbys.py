"""The queue of standby scheduler instances that wait to take over a framework.

`framework_lifecycle` decides when to queue and promote them.

After a master failover, the active instance may reconnect later than its standbys. If a framework
has not subscribed to this master yet, its first standby therefore waits `standby_hold_s` before it
is promoted.
"""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Standby, StreamAttempt
from mesos_py.base.clock import Now
from mesos_py.base.enums import name_of
from mesos_py.errors import MesosPyError, Refused, shortened
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb


def must_wait(
    c: Cluster, framework: Framework | None, subscribe: sched.Call.Subscribe, attempt: StreamAttempt
) -> bool:
    """Return whether a subscribing standby must be queued instead of becoming active."""
    if framework is not None and framework.connected:
        # The active instance is not queued behind its own stale stream.
        return not attempt.instance or attempt.instance != framework.stream_attempt.instance
    if framework is not None and not framework.recovered:
        return False
    return not subscribe.was_active and c.options.standby_hold_s > 0


def join(
    c: Cluster, framework_id: str, link: int, call: sched.Call, attempt: StreamAttempt, now: Now
) -> None:
    """Append a standby to the queue; a reconnecting instance keeps its position.

    Raises Refused if the queue is full.
    """
    queue = c.standbys.get(framework_id, [])
    own = _index_of(queue, attempt)
    if own is None and len(queue) >= c.options.max_standbys:
        raise Refused(
            f"framework {framework_id}: {len(queue)} standbys are already waiting; the limit is "
            f"{c.options.max_standbys}"
        )
    # Copy the call, which would otherwise keep its whole batch in memory.
    copy = sched.Call()
    copy.CopyFrom(call)
    standby = Standby(link, copy, attempt)
    if own is not None:
        _close(c, queue[own], "superseded by a newer stream of this process")
        queue[own] = standby
    else:
        queue.append(standby)
    c.standbys[framework_id] = queue
    c.standby_of_link[link] = framework_id
    c.counters["standbys_joined"] += 1
    if len(queue) == 1:
        c.timers.set(("standby-heartbeat", framework_id), now.monotonic_s + c.options.heartbeat_s)
        framework = c.frameworks.get(framework_id)
        if framework is None or not framework.connected:
            c.timers.set(("standby-hold", framework_id), now.monotonic_s + c.options.standby_hold_s)
    send_positions(c, framework_id)
    c.outbox.to_framework(link, sched.Event(type=sched.Event.HEARTBEAT))


def disconnected(c: Cluster, link: int) -> None:
    """Remove a disconnected standby and notify those that move up."""
    framework_id = c.standby_of_link.pop(link)
    queue = c.standbys[framework_id]
    queue[:] = [standby for standby in queue if standby.link != link]
    send_positions(c, framework_id)


def supersede(c: Cluster, attempt: StreamAttempt) -> None:
    """Drop the queue entries that this instance made on earlier streams."""
    for framework_id in list(c.standbys):
        queue = c.standbys[framework_id]
        own = _index_of(queue, attempt)
        if own is not None:
            _close(c, queue.pop(own), "superseded by a newer stream of this process")
            send_positions(c, framework_id)


def is_superseded(c: Cluster, attempt: StreamAttempt) -> bool:
    """Return whether this instance is already queued on a newer stream."""
    return any(
        attempt.is_superseded_by(each.stream_attempt)
        for queue in c.standbys.values()
        for each in queue
    )


def pop_next(c: Cluster, framework_id: str) -> Standby | None:
    """Pop the next standby. The caller must call `send_positions` after the promotion."""
    queue = c.standbys.get(framework_id)
    if not queue:
        return None
    first = queue.pop(0)
    del c.standby_of_link[first.link]
    return first


def disconnect_all(c: Cluster, framework_id: str, message: str) -> None:
    """Send ERROR to all standbys of a removed framework and disconnect them."""
    for standby in c.standbys.get(framework_id, ()):
        event = sched.Event(type=sched.Event.ERROR, error=sched.Event.Error(message=message))
        event.error.reason = sched.Event.Error.FRAMEWORK_REMOVED
        c.outbox.to_framework(standby.link, event)
        _close(c, standby, message)
    c.standbys.pop(framework_id, None)
    _forget_if_empty(c, framework_id)


def heartbeat(c: Cluster, framework_id: str, now: Now) -> None:
    for standby in c.standbys[framework_id]:
        c.outbox.to_framework(standby.link, sched.Event(type=sched.Event.HEARTBEAT))
    c.timers.set(("standby-heartbeat", framework_id), now.monotonic_s + c.options.heartbeat_s)


def refuse(c: Cluster, link: int, call: sched.Call) -> None:
    """Reject a call from a standby; only the active instance may make calls."""
    framework_id = c.standby_of_link[link]
    kind = call.type if call.type in sched.Call.Type.values() else sched.Call.UNKNOWN
    name = name_of(sched.Call.Type, call.type)
    error: MesosPyError = Refused(f"{name}: this instance of framework {framework_id} is a standby")
    c.drop("standby-call", framework=framework_id, link=link, call=name)
    refused = sched.Event.Refused(
        call=kind, code=error.code, field="type", value=name, message=shortened(error.message)
    )
    c.outbox.to_framework(link, sched.Event(type=sched.Event.REFUSED, refused=refused))


def send_positions(c: Cluster, framework_id: str) -> None:
    """Send STANDBY to each instance whose queue position has changed."""
    for ahead, standby in enumerate(c.standbys.get(framework_id, ())):
        if standby.reported_position == ahead:
            continue
        standby.reported_position = ahead
        event = sched.Event.Standby(
            framework_id=pb.FrameworkID(value=framework_id),
            ahead=ahead,
            heartbeat_interval_seconds=c.options.heartbeat_s,
            master_info=c.info,
            protocol_version=protocol_of(c, standby.call),
        )
        c.outbox.to_framework(standby.link, sched.Event(type=sched.Event.STANDBY, standby=event))
    _forget_if_empty(c, framework_id)


def protocol_of(c: Cluster, call: sched.Call) -> int:
    """Return the highest protocol version that both sides support."""
    return min(c.options.protocol_version, call.subscribe.protocol_version or 1)


def _forget_if_empty(c: Cluster, framework_id: str) -> None:
    if c.standbys.get(framework_id):
        return
    c.standbys.pop(framework_id, None)
    c.timers.cancel(("standby-heartbeat", framework_id))
    c.timers.cancel(("standby-hold", framework_id))


def _index_of(queue: list[Standby], attempt: StreamAttempt) -> int | None:
    if not attempt.instance:
        return None
    found = (i for i, each in enumerate(queue) if each.stream_attempt.instance == attempt.instance)
    return next(found, None)


def _close(c: Cluster, standby: Standby, why: str) -> None:
    del c.standby_of_link[standby.link]
    c.outbox.close(standby.link, why)
