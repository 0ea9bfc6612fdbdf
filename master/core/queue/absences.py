"""Say how long the master still waits for agents that are out of contact."""

from __future__ import annotations

import math
from itertools import islice
from typing import Final

from master.core.state.cluster import Cluster
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_name

_MAX_NAMED: Final = 5


def seconds_left(c: Cluster, agent_id: str, now: Now) -> int | None:
    """Return the time until an absent agent counts as unreachable, or None if no timeout runs."""
    at_s = c.timers.at_s(("expected" if agent_id in c.expected else "unreachable", agent_id))
    return None if at_s is None else max(0, math.ceil(at_s - now.monotonic_s))


def deadline_note(c: Cluster, agent_id: str, now: Now) -> str:
    """Return a clause to append to a sentence about an absent agent, or "" without a deadline."""
    left_s = seconds_left(c, agent_id, now)
    return "" if left_s is None else f", and counts as unreachable in {left_s} s"


def gaps(c: Cluster, now: Now) -> list[str]:
    """Say which agents have not re-registered after a failover, if there are any."""
    if not c.expected:
        return []
    first = list(islice(c.expected.values(), _MAX_NAMED))
    names = ", ".join(agent_name(each.info.hostname) for each in first)
    if more := len(c.expected) - len(first):
        names += f" and {more} more"
    left_s = max(seconds_left(c, each.agent_id, now) or 0 for each in first)
    return [
        f"the master waits {left_s} s more for {names} to re-register; "
        "until then, tasks there are listed only if they belong to jobs"
    ]
