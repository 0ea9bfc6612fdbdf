"""Rate-limited declaration of a framework's demand.

Each change makes the master clear the framework's offer filters and look for tasks to preempt
again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from mesos_py import Need

# The minimum interval between demand updates. It is shorter than the master's delay before
# preemption, so that outdated demand does not preempt tasks.
DECLARE_EVERY_S: Final = 0.5
# The update interval for changes that are small relative to the number of waiting tasks. Such
# changes do not affect the master's decisions.
REFRESH_EVERY_S: Final = 10.0
_SMALL_FRACTION: Final = 0.25
# The name prefix of each `Need` that describes waiting tasks instead of running tasks.
WAITING: Final = "waiting"


class DemandReporter:
    """A rate limiter that passes changes in demand to `send`, such as `request_resources`."""

    def __init__(self, send: Callable[[Sequence[Need]], None]) -> None:
        self._send = send
        # Initially None, so that the first update is always sent and replaces any demand that an
        # earlier reporter declared.
        self._sent: Sequence[Need] | None = None
        self._next_s = self._refresh_s = 0.0

    def update(self, needs: Callable[[], Sequence[Need]], now_s: float) -> float | None:
        """Send the demand if it changed.

        If rate-limited, return the time at which to call again.
        """
        if now_s < self._next_s:
            return self._next_s
        if (current := needs()) == self._sent:
            return None
        if now_s < self._refresh_s and _is_small_change(self._sent or (), current):
            return self._refresh_s
        if current or self._sent:
            self._next_s, self._refresh_s = now_s + DECLARE_EVERY_S, now_s + REFRESH_EVERY_S
        self._sent = current
        self._send(current)
        return None


def _is_small_change(before: Sequence[Need], after: Sequence[Need]) -> bool:
    if len(before) != len(after):
        return False
    change = 0
    for old, new in zip(before, after, strict=True):
        moved = abs(old.count - new.count)
        if replace(old, count=new.count) != new:
            return False
        if new.name.startswith(WAITING) and moved > _SMALL_FRACTION * new.count:
            return False
        change += moved
    return change <= _SMALL_FRACTION * sum(n.count for n in after if n.name.startswith(WAITING))
