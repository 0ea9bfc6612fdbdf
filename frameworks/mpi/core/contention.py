"""Randomized backoff that prevents waiting MPI jobs from blocking each other.

Jobs could deadlock by each holding some of the offers. A job that releases an incomplete set backs
off exponentially, as in Ethernet. During the backoff, the job keeps its resource request declared,
so that the master can book resources for all ranks. The job accepts a complete set of offers, and
declines an incomplete set at once.
"""

from __future__ import annotations

from typing import Final

# Caps a 0.7 s backoff at about 22 s, which is enough for dozens of jobs.
MAX_DOUBLINGS: Final = 5


class ContentionBackoff:
    """The backoff state of one job, which starts out competing."""

    def __init__(self) -> None:
        self._until_s: float | None = None
        self._collisions = 0

    @property
    def contending(self) -> bool:
        """Whether the job may hold an incomplete set of offers. False during a backoff."""
        return self._until_s is None

    def back_off(self, now_s: float, hold_s: float, jitter: float) -> None:
        """Back off after releasing an incomplete set of offers. `poll` ends the backoff.

        `hold_s` is the minimum time that offers are held, and `jitter` is random in [0, 1).
        """
        pause_s = hold_s * (0.5 + jitter) * 2 ** min(self._collisions, MAX_DOUBLINGS)
        self._collisions += 1
        self._until_s = now_s + pause_s

    def resume(self) -> None:
        """End the backoff early, because a complete set of offers has arrived."""
        self._until_s = None

    def poll(self, now_s: float) -> bool:
        """End the backoff if its time has expired. Return whether this call ended the backoff."""
        if self._until_s is None or now_s < self._until_s:
            return False
        self.resume()
        return True
