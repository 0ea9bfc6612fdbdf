"""Adaptive interval between disk usage checks."""

from __future__ import annotations

from typing import Final

# The fraction of the quota from which checks speed up, and the speed-up factor.
NEAR_QUOTA: Final = 0.8
SPEEDUP: Final = 10
# Minimum ratio of idle time to scan time, which bounds the cost of large trees.
IDLE_RATIO: Final = 20


def next_check_s(
    interval_s: float, took_s: float, used: int, limit: int | None, growth: float = 0
) -> float:
    """Return the seconds to wait before the next check.

    `took_s` is the duration of the last check. `used` and `limit` are in bytes, and `growth` is in
    bytes per second.
    """
    wait_s = interval_s
    if limit is not None and used + max(0.0, growth) * interval_s >= NEAR_QUOTA * limit:
        wait_s = interval_s / SPEEDUP
    return max(wait_s, took_s * IDLE_RATIO)
