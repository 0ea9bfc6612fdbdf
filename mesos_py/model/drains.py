"""The deadline of a drain that waits for work to end or move.

A drain without a deadline is stored and announced with the latest time that a `TimeInfo` can hold.
An unset time would be dangerous, because a scheduler that reads it as 0 would conclude that the
deadline has passed, and would stop its tasks at once.
"""

from __future__ import annotations

import math
from typing import Final

from mesos_py.v1.types_pb2 import DrainInfo

NO_DEADLINE_NS: Final = 2**63 - 1


def is_deadline(wall_s: float) -> bool:
    """Return whether the announced end of a drain, as a Unix time, is a real deadline."""
    return wall_s < NO_DEADLINE_NS / 1e9


def deadline_of(drain: DrainInfo) -> float:
    """Return the Unix time from which a drain kills tasks, or infinity if it has no deadline.

    The time is 0 for a drain in the manner of Mesos, which kills tasks at once.
    """
    wall_s = drain.deadline.nanoseconds / 1e9
    return wall_s if is_deadline(wall_s) else math.inf
