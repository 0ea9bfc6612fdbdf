"""Exponential backoff for retries and polls. Reads no clock, so that cores can use it."""

from collections.abc import Callable
from typing import Final

# How long commands and frameworks wait for an election that is in progress.  A dead leader
# is replaced when its session expires, and ZooKeeper grants at most 40 to 60 s by default.
ELECTION_TIMEOUT_S: Final = 120.0


def next_delay_s(previous_s: float, max_s: float, *, first_s: float = 0.0) -> float:
    """Return twice the previous delay, but at least `first_s` and at most `max_s`."""
    return min(max(2 * previous_s, first_s), max_s)


def nth_delay_s(doublings: int, first_s: float, max_s: float) -> float:
    """Return `first_s` doubled `doublings` times, but at most `max_s`."""
    # Bound the exponent to avoid float overflow.
    return min(first_s * 2.0 ** min(doublings, 64), max_s)


class Backoff:
    """Exponential backoff with jitter.

    The n-th delay is 50% to 100% of `min(first_s * 2**n, cap_s)`. The lower bound protects a master
    that is starting up. `random` returns a number in [0, 1).
    """

    def __init__(self, first_s: float, cap_s: float, random: Callable[[], float]) -> None:
        if not 0 < first_s <= cap_s < float("inf"):
            raise ValueError(f"expected 0 < first_s <= cap_s, got {first_s} and {cap_s}")
        self._first_s = first_s
        self._cap_s = cap_s
        self._random = random
        self._ceiling_s = first_s

    def next(self) -> float:
        """Return the delay before the next attempt, in seconds."""
        ceiling_s = self._ceiling_s
        self._ceiling_s = next_delay_s(ceiling_s, self._cap_s)
        return ceiling_s * (0.5 + 0.5 * self._random())

    def part_of(self, width_s: float) -> float:
        """Return a random delay of at most `width_s` seconds."""
        return width_s * self._random()

    def reset(self) -> None:
        """Restart from `first_s`. Call this once a connection has proved stable."""
        self._ceiling_s = self._first_s
