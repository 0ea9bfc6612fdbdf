"""Randomized backoff that prevents waiting MPI jobs from blocking each other.

A framework's guaranteed share depends on its competitors. Two jobs that each need the whole cluster
would each be guaranteed half of it forever. A job with too small a share therefore stops competing
for random periods, until one job competes alone and starts. It declares no need in the meantime,
because it would not use resources that were freed for it.

Jobs can also block each other by each holding some of the offers. A job that releases an incomplete
set backs off exponentially, as in Ethernet. It keeps its need declared and still takes a complete
set, which the master collects for it, but declines anything less at once.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from frameworks.common.gang import GangRequest, exceeds_limit
from mesos_py import Resources

# Must exceed the interval of guarantee updates, which is about one second.
CONTEND_S: Final = 2.5
WITHDRAW_S: Final = 1.0
# Caps a 0.7 s backoff at about 22 s, which is enough for dozens of jobs.
MAX_DOUBLINGS: Final = 5


class Transition(Enum):
    """A decision to start or stop competing for resources."""

    CONTEND = "contend"
    WITHDRAW = "rest"


def with_reserved(share: Resources, reserved: Resources) -> Resources:
    """Add reservations to the resources that a share names. Tasks on them are never revoked."""
    return share + reserved.only(lambda name: name in share.scalars)


class ContentionBackoff:
    """The backoff state of one job, which starts out competing.

    Attributes:
        reserved: The resources that are reserved for the job's role, which add to its share.
    """

    def __init__(self, request: GangRequest, *, beyond_guarantee: bool) -> None:
        """Create the state. `beyond_guarantee` disables the guaranteed share check."""
        self._request = request
        self._beyond_guarantee = beyond_guarantee
        self.contending = True
        self.reserved = Resources()
        self._until_s: float | None = None
        self._collisions = 0

    def shortfall(self, share: Resources) -> str:
        """Explain why the guaranteed `share` is too small for the job, or return ""."""
        if self._beyond_guarantee or self.reserved.contains(self._request.total):
            return ""
        if not share:
            return f"needs {self._request.total}; is guaranteed nothing at the moment"
        share = with_reserved(share, self.reserved)
        return exceeds_limit(self._request, share, "is guaranteed at the moment")

    def back_off(self, now_s: float, hold_s: float, jitter: float) -> None:
        """Back off after releasing an incomplete set of offers. `poll` ends the backoff.

        `hold_s` is the minimum time that offers are held, and `jitter` is random in [0, 1).
        """
        pause_s = hold_s * (0.5 + jitter) * 2 ** min(self._collisions, MAX_DOUBLINGS)
        self._collisions += 1
        self.contending, self._until_s = False, now_s + pause_s

    def resume(self) -> None:
        """End the backoff early, because a complete set of offers has arrived."""
        self.contending, self._until_s = True, None

    def poll(self, share: Resources, now_s: float, jitter: float) -> Transition | None:
        """Return the state change that is due, if any. `jitter` is random in [0, 1)."""
        if not self.contending:
            if self._until_s is not None and now_s >= self._until_s:
                self.contending, self._until_s = True, None
                return Transition.CONTEND
            return None
        if not self.shortfall(share):
            self._until_s = None
            return None
        if self._until_s is None:
            self._until_s = now_s + CONTEND_S * (1 + jitter)
        if now_s < self._until_s:
            return None
        self.contending, self._until_s = False, now_s + WITHDRAW_S * (0.5 + 3 * jitter)
        return Transition.WITHDRAW
