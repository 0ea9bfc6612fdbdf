"""Compare a task's time limit with an agent's announced maintenance. Times are Unix seconds."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from mesos_py.v1.types_pb2 import Offer, Unavailability

# How long to refuse offers from an agent that is due for maintenance. The time is short because an
# operator may cancel the maintenance.
MAINTENANCE_REFUSE_S: Final = 30.0


class Maintenance(NamedTuple):
    """The period of an agent's maintenance. Both times are infinite if none is announced."""

    start_s: float = math.inf
    end_s: float = math.inf

    def is_pending(self, now_s: float) -> bool:
        """Return whether maintenance is announced and has not ended."""
        return self.start_s < math.inf and now_s < self.end_s

    def excludes(self, now_s: float, limit_s: float | None) -> bool:
        """Return whether a task that starts now and runs for `limit_s` overlaps the maintenance.

        A task without a time limit is never excluded, because it may end before the maintenance.
        """
        return limit_s is not None and now_s < self.end_s and self.start_s < now_s + limit_s


NO_MAINTENANCE: Final = Maintenance()


def maintenance_of(unavailability: Unavailability | None) -> Maintenance:
    """Decode the `unavailability` of an agent in the cell state."""
    if unavailability is None:
        return NO_MAINTENANCE
    start_s = unavailability.start.nanoseconds / 1e9
    if not unavailability.HasField("duration"):
        return Maintenance(start_s)
    return Maintenance(start_s, start_s + unavailability.duration.nanoseconds / 1e9)


def maintenance_in(offer: Offer) -> Maintenance:
    """Decode the `unavailability` of an offer."""
    return maintenance_of(offer.unavailability if offer.HasField("unavailability") else None)
