"""Sample each user's resource usage, send its moving average to the allocator, and persist it.

This runs only with `--usage-half-life`. The intervals scale with the half-life, so that an average
changes by at most a few percent between two updates.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.past_usage import Owner, UsageMeans
from master.core.state.registry import PAST_USAGE
from mesos_py.allocation import PastUsage
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue
from mesos_py.v1 import registry_pb2 as reg

UPDATES_PER_HALF_LIFE: Final = 20
# The shortest and longest time between two updates for the allocator.
MIN_UPDATE_S: Final = 0.25
MAX_UPDATE_S: Final = 60.0
# The longest sampling interval. It is not a divisor of 60 s, so that samples do not consistently
# miss short jobs that start on the minute.
MAX_SAMPLE_S: Final = 7.0
MIN_STORE_S: Final = 5.0
# The size limit of the registry record. If necessary, the users with the least usage are omitted.
MAX_STORED_BYTES: Final = 256 * 1024
_MAX_MILLI: Final = 1e18

_SAMPLE: Final = ("usage", "")
_STORE: Final = ("usage-store", "")


def _update_s(means: UsageMeans) -> float:
    return min(max(means.half_life_s / UPDATES_PER_HALF_LIFE, MIN_UPDATE_S), MAX_UPDATE_S)


def start(c: Cluster, now: Now) -> None:
    """Load the stored usage averages, decay them by their age, and start sampling.

    Does nothing without a half-life, or if sampling has begun.
    """
    if (means := c.past_usage) is None or _SAMPLE in c.timers:
        return
    record = c.registry.read(PAST_USAGE, reg.PastUsage()) or reg.PastUsage()
    age_s = now.wall_s - record.time.nanoseconds / 1e9
    means.start(read(record), age_s, now.monotonic_s)
    _tell(c, means, now)
    c.timers.set(_SAMPLE, now.monotonic_s + min(_update_s(means), MAX_SAMPLE_S))
    if c.options.durable:
        c.timers.set(_STORE, now.monotonic_s + max(_update_s(means), MIN_STORE_S))


def read(record: reg.PastUsage) -> dict[Owner, dict[str, float]]:
    """Decode the stored usage averages, by role and user. Raises InvalidValue."""
    for entry in record.entries:
        for name, milli in entry.thousandths.items():
            if not 0 <= milli <= _MAX_MILLI:
                raise InvalidValue(f"entries.{name}", milli, "is not a valid amount")
    return {(each.role, each.user): dict(each.thousandths) for each in record.entries}


def sample(c: Cluster, _: str, now: Now) -> None:
    """Sample the current usage, and send the averages to the allocator if an update is due."""
    if (means := c.past_usage) is None:
        return
    update_s = _update_s(means)
    c.timers.set(_SAMPLE, now.monotonic_s + min(update_s, MAX_SAMPLE_S))
    means.sample(_held(c), now.monotonic_s)
    seconds = now.monotonic_s - means.folded_s
    if seconds >= update_s or math.isclose(seconds, update_s):
        means.fold(c.ledger.cluster_total())
        _tell(c, means, now)


def _held(c: Cluster) -> dict[Owner, Counter[str]]:
    """Sum what tasks and executors hold, without the CPUs of lending tasks, by role and user."""
    by_pair = {pair: Counter(amounts) for pair, amounts in c.ledger.held_by_framework().items()}
    for offer in c.offers.values():
        if scalars := offer.resources.plain.scalars:
            by_pair[offer.framework_id, offer.role].subtract(scalars)
    for loans in c.ledger.loans().values():
        for holder, milli in loans.items():
            if milli:
                by_pair[holder.framework_id, holder.role]["cpus"] -= milli
    found: dict[Owner, Counter[str]] = {}
    for (framework_id, role), amounts in by_pair.items():
        framework = c.frameworks.get(framework_id)
        if framework is not None and (used := +amounts):
            found.setdefault((role, c.user_of(framework)), Counter()).update(used)
    return found


def _tell(c: Cluster, means: UsageMeans, now: Now) -> None:
    rounded = means.rounded()
    if rounded == means.published:
        return
    means.published = rounded
    c.allocator.tell(PastUsage(rounded))
    c.request_allocation(now)


def store(c: Cluster, _: str, now: Now) -> None:
    """Write the usage averages to the registry, unless the previous write is still pending."""
    if (means := c.past_usage) is None:
        return
    c.timers.set(_STORE, now.monotonic_s + max(_update_s(means), MIN_STORE_S))
    if not c.registry.is_durable(PAST_USAGE):
        return
    record, size = reg.PastUsage(), 0
    record.time.nanoseconds = int((now.wall_s - now.monotonic_s + means.folded_s) * 1e9)
    for (role, user), amounts in means.means.items():
        entry = reg.PastUsage.Entry(role=role, user=user, thousandths=amounts)
        if size + entry.ByteSize() <= MAX_STORED_BYTES:
            size += entry.ByteSize()
            record.entries.append(entry)
    c.registry.write({PAST_USAGE: record if record.entries else None}, lambda _: None, now)
