"""The autoscaling policy, which derives the number of servers from the session rate.

The load is the median of the last three samples, which span one period. A single outlier is
ignored, and a step change takes effect with its second sample.

The farm scales up as soon as the load per server exceeds the target. It scales down only if the
peak load over a stabilization window would have fitted on fewer servers with a margin. This
hysteresis absorbs load swings of 10%.

A missing sample is not treated as low load. It keeps the size and restarts the window.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass
from statistics import median_low
from typing import Final

from mesos_py.errors import InvalidValue

# The number of samples per period, which is also the width of the median filter.
SAMPLES: Final = 3
# Tolerance that keeps floating-point error from adding a server at exact multiples.
_EPSILON: Final = 1e-9


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The parameters of the autoscaling policy.

    Attributes:
        minimum, maximum: The bounds on the number of servers.
        target: The maximum sessions per second per server.
        margin: Scale down only if the remaining servers stay within this fraction of the target.
            Above 0.81, a load swing of 10% each way can cause flapping.
        calm_s: How long the load must stay low before scaling down.
        cool_down_s: The minimum time between any change and a scale-down.
        step_up: The maximum number of servers added per step. Doubling is always allowed.
        step_down: The maximum number of servers removed per step.
    """

    minimum: int = 1
    maximum: int = 8
    target: float = 150.0
    margin: float = 0.8
    calm_s: float = 60.0
    cool_down_s: float = 60.0
    step_up: int = 8
    step_down: int = 1

    def __post_init__(self) -> None:
        """Raise InvalidValue if a parameter is out of range."""
        if self.minimum < 1:
            raise InvalidValue("min", self.minimum, "must be at least 1")
        if self.maximum < self.minimum:
            raise InvalidValue("max", self.maximum, f"must be at least min ({self.minimum})")
        if not 0 < self.target < math.inf:
            raise InvalidValue("target-sessions", self.target, "must be above zero")
        if not 0 < self.margin < 1:
            raise InvalidValue("margin", self.margin, "must be between 0 and 1")
        for name in ("calm_s", "cool_down_s"):
            if not 0 <= getattr(self, name) < math.inf:
                raise InvalidValue(name, getattr(self, name), "must be zero or more seconds")
        for name in ("step_up", "step_down"):
            if getattr(self, name) < 1:
                raise InvalidValue(name, getattr(self, name), "must be at least 1")

    def clamped(self, servers: int) -> int:
        return max(self.minimum, min(self.maximum, servers))


@dataclass(frozen=True, slots=True)
class Decision:
    """A target number of servers and the reason for it."""

    servers: int
    why: str


class Meter:
    """A rate calculator for a cumulative counter that may be reset."""

    __slots__ = ("_epoch", "_read_s", "_total")

    def __init__(self) -> None:
        self._epoch = ""
        self._read_s = 0.0
        self._total: int | None = None

    def read(self, now_s: float, epoch: str, total: int) -> float | None:
        """Return the rate per second since the previous reading, or None at first or after a reset.

        A new `epoch` or a smaller `total` indicates a reset. Callers may skip failed readings; the
        next rate then covers the whole gap.
        """
        before, since_s = self._total, now_s - self._read_s
        same = epoch == self._epoch
        self._epoch, self._read_s, self._total = epoch, now_s, total
        if before is None or not same or total < before or since_s <= 0:
            return None
        return (total - before) / since_s


class Policy:
    """The autoscaler's state. It expects `SAMPLES` load samples per period."""

    def __init__(self, limits: Limits, servers: int) -> None:
        """Start from the current number of `servers`, clamped to the limits."""
        self.limits = limits
        self._servers = limits.clamped(servers)
        self._recent: deque[float] = deque(maxlen=SAMPLES)
        # The (time, load) samples of the last `calm_s`, and when uninterrupted sampling began.
        self._window: deque[tuple[float, float]] = deque()
        self._calm_since_s: float | None = None
        self._changed_s: float | None = None

    @property
    def servers(self) -> int:
        """The current target number of servers."""
        return self._servers

    def decide(self, now_s: float, sessions_per_s: float | None) -> Decision:
        """Record a load sample and return the target number of servers.

        `sessions_per_s` is the farm's total, or None if it was not measured. `now_s` is monotonic.
        """
        if sessions_per_s is None or not 0 <= sessions_per_s < math.inf:
            self._window.clear()
            self._calm_since_s = None
            return Decision(self._servers, "the load was not measured")
        self._recent.append(sessions_per_s)
        load = median_low(self._recent)
        self._add_to_window(now_s, load)
        needed = self.limits.clamped(self._servers_for(load, self.limits.target))
        if needed > self._servers:
            step = max(self.limits.step_up, self._servers)
            return self._change(now_s, min(needed, self._servers + step), load)
        peak = max(each for _, each in self._window)
        enough = self.limits.clamped(
            self._servers_for(peak, self.limits.target * self.limits.margin)
        )
        if enough < self._servers and self._may_shrink(now_s):
            return self._change(now_s, max(enough, self._servers - self.limits.step_down), peak)
        return Decision(self._servers, f"{load:.1f} sessions/s need {needed}")

    def _add_to_window(self, now_s: float, load: float) -> None:
        if self._calm_since_s is None:
            self._calm_since_s = now_s
        self._window.append((now_s, load))
        while self._window[0][0] < now_s - self.limits.calm_s:
            self._window.popleft()

    def _servers_for(self, load: float, each: float) -> int:
        """Return the number of servers needed to keep the load per server at or below `each`."""
        # Cap before rounding, because the quotient can overflow to infinity.
        return math.ceil(min(load / each, float(self.limits.maximum)) - _EPSILON)

    def _may_shrink(self, now_s: float) -> bool:
        limits = self.limits
        assert self._calm_since_s is not None  # Set by the first sample.
        cool = self._changed_s is None or now_s - self._changed_s >= limits.cool_down_s
        return cool and now_s - self._calm_since_s >= limits.calm_s

    def _change(self, now_s: float, servers: int, load: float) -> Decision:
        why = f"{load:.1f} sessions/s: {servers} servers instead of {self._servers}"
        self._servers = servers
        self._changed_s = now_s
        return Decision(servers, why)
