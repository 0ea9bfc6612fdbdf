"""The deadline of a drain that waits for work to end or move.

A drain without a deadline is stored and announced with the latest time that a `TimeInfo` can hold.
An unset time would be dangerous, because a scheduler that reads it as 0 would conclude that the
deadline has passed, and would stop its tasks at once.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from mesos_py.v1.types_pb2 import DRAINING, DrainInfo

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


class DrainOptions(NamedTuple):
    """The options of `mesos-py drain`, or of the console's dialog. None means "not given".

    Attributes:
        within_s: How long tasks may take to end or move. Infinity removes the deadline.
    """

    within_s: float | None = None
    grace_s: float | None = None
    mark_gone: bool = False

    def changes(self, current: DrainInfo) -> bool:
        """Return whether the options start a drain, or alter the one that is under way."""
        return current.state != DRAINING or self != DrainOptions()

    def over(self, current: DrainInfo, wall_s: float) -> tuple[float, float | None, bool]:
        """Return the three options, with those not given taken from the drain that is under way."""
        within_s, grace_s, mark_gone = self
        if current.state != DRAINING:
            return math.inf if within_s is None else within_s, grace_s, mark_gone
        if within_s is None:
            within_s = max(0.0, deadline_of(current) - wall_s)
        if grace_s is None and current.config.HasField("max_grace_period"):
            grace_s = current.config.max_grace_period.nanoseconds / 1e9
        return within_s, grace_s, mark_gone or current.config.mark_gone
