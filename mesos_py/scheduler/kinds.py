"""Classification of call and event types for the scheduler session."""

from __future__ import annotations

from typing import Final

from mesos_py.v1.scheduler_pb2 import Call, Event

# Calls that stay queued across a reconnect.
KEPT: Final = frozenset(
    {Call.KILL, Call.ACKNOWLEDGE, Call.RECONCILE, Call.SHUTDOWN, Call.RECONCILE_OPERATIONS}
)
# Calls whose effect is included in every SUBSCRIBE.
STATE: Final = frozenset({Call.SUPPRESS, Call.REVIVE, Call.UPDATE_FRAMEWORK})
# Events that are delivered to the framework unchanged.
SHOWN: Final = frozenset(
    {
        Event.OFFERS,
        Event.UPDATE,
        Event.UPDATE_OPERATION_STATUS,
        Event.MESSAGE,
        Event.FAILURE,
        Event.RESCIND,
        Event.INVERSE_OFFERS,
        Event.RESCIND_INVERSE_OFFER,
        Event.REFUSED,
        Event.NEEDS,
        Event.GUARANTEE,
    }
)

__all__ = ["KEPT", "SHOWN", "STATE"]
