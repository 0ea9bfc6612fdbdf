"""Dispatch scheduler calls to their handlers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from master.core.frameworks import executor_messages, framework_lifecycle, standbys, status_updates
from master.core.offers import accept, inverse_offers, offer_lifecycle, operation_status
from master.core.roles import needs
from master.core.state.cluster import Cluster
from master.core.state.outbox import TORN_DOWN
from master.core.state.records import Framework
from master.core.tasks import reconcile
from master.core.transactions import commit, watch
from mesos_py.base.clock import Now
from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.v1 import scheduler_pb2 as sched

Call = sched.Call
type Handler = Callable[[Cluster, Framework, sched.Call, Now], None]

# The most frequent call is dispatched without the table.
_ACKNOWLEDGE: Final = Call.ACKNOWLEDGE
HANDLERS: Final[dict[int, Handler]] = {
    Call.SUBSCRIBE: lambda c, f, call, now: framework_lifecycle.reject_resubscribe(c, f, now),
    Call.ACCEPT: lambda c, f, call, now: accept.accept(c, f, call.accept, now),
    Call.DECLINE: lambda c, f, call, now: offer_lifecycle.decline(c, f, call.decline, now),
    Call.ACCEPT_INVERSE_OFFERS: lambda c, f, call, now: inverse_offers.accept(
        c, f, call.accept_inverse_offers, now
    ),
    Call.DECLINE_INVERSE_OFFERS: lambda c, f, call, now: inverse_offers.decline(
        c, f, call.decline_inverse_offers, now
    ),
    Call.KILL: lambda c, f, call, now: status_updates.kill(c, f, call.kill, now),
    Call.RECONCILE: lambda c, f, call, now: reconcile.reconcile(c, f, call.reconcile, now),
    Call.ACKNOWLEDGE_OPERATION_STATUS: lambda c, f, call, now: operation_status.acknowledge(
        c, f, call.acknowledge_operation_status, now
    ),
    Call.RECONCILE_OPERATIONS: lambda c, f, call, _: operation_status.reconcile(
        c, f, call.reconcile_operations
    ),
    Call.REVIVE: lambda c, f, call, now: framework_lifecycle.revive(c, f, call.revive.roles, now),
    Call.SUPPRESS: lambda c, f, call, now: framework_lifecycle.suppress(
        c, f, call.suppress.roles, now
    ),
    Call.REQUEST: lambda c, f, call, now: needs.request(c, f, call.request, now),
    Call.UPDATE_FRAMEWORK: lambda c, f, call, now: framework_lifecycle.update_framework(
        c, f, call.update_framework, now
    ),
    Call.MESSAGE: lambda c, f, call, now: executor_messages.to_executor(c, f, call.message, now),
    Call.SHUTDOWN: lambda c, f, call, now: executor_messages.shutdown_executor(
        c, f, call.shutdown, now
    ),
    Call.WATCH_CELL: lambda c, f, call, now: watch.watch(c, f, call.watch_cell, now),
    Call.ACKNOWLEDGE_CELL: lambda c, f, call, now: watch.acknowledge(c, f),
    Call.COMMIT: lambda c, f, call, now: commit.commit(c, f, call.commit, now),
    Call.TEARDOWN: lambda c, f, call, now: framework_lifecycle.remove(c, f, TORN_DOWN, now),
}


# Calls that show that a framework is handling offers, and so end an offer pause.
RESUMES_OFFERS: Final = frozenset({Call.ACCEPT, Call.DECLINE, Call.REVIVE, Call.REQUEST})


# Launches, operations and updates are audited where they succeed.
_AUDITED: Final[dict[int, str]] = {
    Call.KILL: "kill_task",
    Call.SHUTDOWN: "shutdown_executor",
    Call.TEARDOWN: "teardown",
}


def on_call(c: Cluster, link: int, call: sched.Call, now: Now) -> None:
    """Handle one call from a scheduler's stream. A rejected call does not affect others."""
    kind, framework_id = call.type, c.framework_of_link.get(link)
    framework = None if framework_id is None else c.frameworks.get(framework_id)
    if framework is None:
        _on_call_without_framework(c, link, call, now)
        return
    c.counters["calls"] += 1
    if call.HasField("framework_id") and (given := call.framework_id.value) not in (
        "",
        framework_id,
    ):
        error = InvalidValue("framework_id", given, f"this stream belongs to {framework_id}")
        c.refuse_call(framework, _call_type(call), error, now)
        return
    if kind == _ACKNOWLEDGE:
        status_updates.acknowledge(c, framework, call.acknowledge, now)
        return
    handler = HANDLERS.get(kind)
    if handler is None:
        error = InvalidValue("type", call.type, "is not supported by this master")
        c.refuse_call(framework, _call_type(call), error, now)
        return
    if kind in RESUMES_OFFERS:
        offer_lifecycle.resume_offers(c, framework, now)
    elif kind in _AUDITED:
        target = call.kill.task_id.value or call.shutdown.executor_id.value or None
        framework.caller.record(_AUDITED[kind], framework=framework_id, object=target)
    handler(c, framework, call, now)


def _on_call_without_framework(c: Cluster, link: int, call: sched.Call, now: Now) -> None:
    if link in c.standby_of_link:
        standbys.refuse(c, link, call)
    elif call.type == Call.SUBSCRIBE and link not in c.framework_of_link:
        framework_lifecycle.subscribe(c, link, call, now)
    else:
        name = name_of(Call.Type, call.type)
        c.drop("call-before-subscribe", link=link, call=name)
        event = sched.Event(type=sched.Event.ERROR)
        event.error.message = f"{name} before SUBSCRIBE, or after the framework was removed"
        c.outbox.to_framework(link, event)
        c.outbox.close(link, event.error.message)


def _call_type(call: sched.Call) -> sched.Call.Type.ValueType:
    """Return the call's type, or UNKNOWN for an unrecognized enum value."""
    return call.type if call.type in Call.Type.values() else Call.UNKNOWN
