"""Keep the first places of the queue through a restart of the master or of a scheduler.

Suppose that a job for a whole server has been promised a start at noon, and six small jobs wait
behind it. After a restart, the schedulers declare their needs again in any order. The first small
job to arrive would take the GPUs that were kept for the large one.

Submission times cannot repair this. A job books its start when it is first in the fair-share order,
and that order has changed since. So the master stores the places. While the work of a place is
missing, nothing starts on the agents that it had booked.
"""

from __future__ import annotations

import math
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.registry import MAX_RECORD_BYTES, PLACES
from mesos_py.allocation import Place
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue
from mesos_py.v1 import registry_pb2 as reg

# How long a place waits for its scheduler and its agents to come back.
AWAIT_S: Final = 60.0
# Places can change with every task, so the registry is written at most this often.
STORE_S: Final = 1.0

_STORE: Final = ("places-store", "")
_EXPIRY: Final = ("places-expiry", "")


def read(record: reg.Places, offset_s: float = 0.0) -> list[Place]:
    """Decode the stored places. `offset_s` converts a Unix time. Raises InvalidValue."""
    places = []
    for entry in record.entries:
        if not math.isfinite(entry.booked_at) or math.isnan(entry.lends_at):
            raise InvalidValue("entries", entry.need, "has an invalid time")
        place = Place(
            entry.framework_id,
            entry.role,
            entry.need,
            entry.booked_at + offset_s,
            entry.is_promised,
            tuple(entry.agent_ids),
            entry.lends_at + offset_s,
        )
        places.append(place)
    return places


def recover(c: Cluster, now: Now) -> None:
    """Await the work that had the first places under the previous leader."""
    record = c.registry.read(PLACES, reg.Places()) or reg.Places()
    c.places.stored = read(record, now.monotonic_s - now.wall_s)
    _await(c, c.places.stored, now)


def await_framework(c: Cluster, framework_id: str, now: Now) -> None:
    """Keep the places of a framework whose scheduler has left or been replaced."""
    if own := [each for each in c.places.current if each.framework_id == framework_id]:
        c.places.current = [each for each in c.places.current if each not in own]
        _await(c, own, now)


def forget_framework(c: Cluster, framework_id: str, now: Now) -> None:
    """Stop waiting for a framework that has been removed."""
    _release(c, [each for each in c.places.awaited if each.framework_id == framework_id], now)


def restore_returned(c: Cluster, now: Now) -> None:
    """Give each awaited place back to its work, once that work and its agents are back."""
    returned = [each for each in c.places.awaited if _has_returned(c, each)]
    for place in returned:
        c.allocator.restore_place(place)
    _release(c, returned, now)


def _has_returned(c: Cluster, place: Place) -> bool:
    framework = c.frameworks.get(place.framework_id)
    if framework is None or framework.link is None:
        return False
    is_declared = any(item.name == place.need for item in framework.needs.declared)
    return is_declared and not any(agent_id in c.expected for agent_id in place.agent_ids)


def expire(c: Cluster, _: str, now: Now) -> None:
    """Give up the places whose work has not come back in time."""
    overdue = [each for each, until_s in c.places.awaited.items() if until_s <= now.monotonic_s]
    _release(c, overdue, now)
    if c.places.awaited:
        c.timers.set(_EXPIRY, min(c.places.awaited.values()))


def _await(c: Cluster, places: list[Place], now: Now) -> None:
    for place in places:
        c.places.awaited[place] = now.monotonic_s + AWAIT_S
        c.timers.set(_EXPIRY, min(c.places.awaited.values()))
    _publish(c, places, now)


def _release(c: Cluster, places: list[Place], now: Now) -> None:
    for place in places:
        del c.places.awaited[place]
    _publish(c, places, now)
    _store_soon(c, now)


def _publish(c: Cluster, places: list[Place], now: Now) -> None:
    """Tell the allocator that `places` are now awaited, or no longer."""
    if places:
        c.allocator.await_places(is_missing=bool(c.places.awaited))
        c.request_allocation(now)
    for agent_id in dict.fromkeys(each for place in places for each in place.agent_ids):
        if (agent := c.agents.get(agent_id)) is not None:
            c.publish_agent(agent, now)


def follow(c: Cluster, now: Now) -> None:
    """Record the places that the last allocation cycle has left."""
    c.places.current = c.allocator.places()
    _store_soon(c, now)


def _store_soon(c: Cluster, now: Now) -> None:
    if c.options.durable and _STORE not in c.timers and c.places.all() != c.places.stored:
        c.timers.set(_STORE, now.monotonic_s + STORE_S)


def store(c: Cluster, _: str, now: Now) -> None:
    """Write the places to the registry if they have changed."""
    places = c.places.all()
    if places == c.places.stored:
        return
    record, offset_s = reg.Places(), now.wall_s - now.monotonic_s
    for place in places:
        record.entries.add(
            framework_id=place.framework_id,
            role=place.role,
            need=place.need,
            booked_at=place.booked_s + offset_s,
            lends_at=place.lends_s + offset_s,
            is_promised=place.is_promised,
            agent_ids=place.agent_ids,
        )
        if record.ByteSize() > MAX_RECORD_BYTES // 2:
            del record.entries[-1]
    c.places.stored = places
    c.registry.write({PLACES: record if record.entries else None}, lambda _: None, now)
