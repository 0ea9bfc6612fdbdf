"""Exponential backoff for retries and polls. Reads no clock, so that cores can use it."""


def next_delay_s(previous_s: float, max_s: float, *, first_s: float = 0.0) -> float:
    """Return twice the previous delay, but at least `first_s` and at most `max_s`."""
    return min(max(2 * previous_s, first_s), max_s)


def nth_delay_s(doublings: int, first_s: float, max_s: float) -> float:
    """Return `first_s` doubled `doublings` times, but at most `max_s`."""
    # Bound the exponent to avoid float overflow.
    return min(first_s * 2.0 ** min(doublings, 64), max_s)
