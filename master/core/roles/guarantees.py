"""Notify frameworks of their guaranteed resources at subscription and on change.

Computing guarantees visits every framework, so updates are sent at most once a second and only
after an allocation cycle.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.base.clock import Now
from mesos_py.resources import Resources
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

PUSH_INTERVAL_S: Final = 1.0
# Maximum lookups for new subscriptions per interval. Thousands may subscribe after a failover; the
# rest get their guarantee with the next update.
MAX_LOOKUPS: Final = 20


def for_subscription(c: Cluster, framework: Framework) -> Iterable[pb.Resource]:
    """Return the guarantee for SUBSCRIBED. The allocator must already know the framework."""
    state = c.guarantees
    # After a failover, the guarantee would be wrong until most agents have re-registered.
    if state.looked_up < MAX_LOOKUPS and not c.recovery.held:
        state.looked_up += 1
        framework.guaranteed = _guarantee_of(_query_allocator(c), framework)
    return Resources(framework.guaranteed).to_proto()


def schedule_push(c: Cluster, now: Now) -> None:
    """Send or schedule guarantee updates after an allocation cycle."""
    next_s = c.guarantees.pushed_s + PUSH_INTERVAL_S
    if next_s <= now.monotonic_s:
        push(c, "", now)
    elif ("guarantees", "") not in c.timers:
        c.timers.set(("guarantees", ""), next_s)


def push(c: Cluster, _: str, now: Now) -> None:
    """Send GUARANTEE to each connected framework whose guarantee has changed."""
    c.timers.cancel(("guarantees", ""))
    c.guarantees.pushed_s = now.monotonic_s
    c.guarantees.looked_up = 0
    if c.guarantees.muted:
        return
    found = _query_allocator(c)
    for framework in c.frameworks.values():
        amounts = _guarantee_of(found, framework)
        if framework.link is None or amounts == framework.guaranteed:
            continue
        framework.guaranteed = amounts
        event = sched.Event(type=sched.Event.GUARANTEE)
        event.guarantee.resources.extend(Resources(amounts).to_proto())
        c.to_framework(framework, event)
        c.counters["guarantees_told"] += 1


def _query_allocator(c: Cluster) -> Mapping[str, Mapping[str, int]]:
    """Query the allocator, returning no guarantees on error so that subscriptions succeed."""
    try:
        return c.allocator.guarantees(c.ledger)
    except Exception as error:
        c.drop("guarantees-failed", why=repr(error))
        return {}


def _guarantee_of(found: Mapping[str, Mapping[str, int]], framework: Framework) -> dict[str, int]:
    return {name: milli for name, milli in found.get(framework.framework_id, {}).items() if milli}
