"""Delay scheduling for data locality (Zaharia et al., EuroSys 2010).

A job briefly skips offers from hosts that do not hold its input. The wait starts at the first
skipped offer and ends at the next launch. A job that fell back to a worse locality level stays
there until it launches at a better one, so a job with no nearby input does not wait before every
task.
"""

from __future__ import annotations

from typing import Final, Literal

Level = Literal["host", "rack", "any"]
LEVELS: Final[tuple[Level, ...]] = ("host", "rack", "any")


class Delay:
    """One job's locality wait: `host_s` for a local host, then `rack_s` for a local rack."""

    __slots__ = ("_host_s", "_level", "_rack_s", "_since_s")

    def __init__(self, host_s: float, rack_s: float) -> None:
        self._host_s = host_s
        self._rack_s = rack_s
        self._level = 0
        self._since_s: float | None = None

    def allowed(self, now_s: float, racks: bool = True) -> Level:
        """Return the worst locality level at which the job may launch now.

        If `racks` is false, the offer's rack is unknown and the rack level is skipped.
        """
        waited_s = 0.0 if self._since_s is None else now_s - self._since_s
        if waited_s >= self._until(2, racks):
            return "any"
        if racks and waited_s >= self._until(1, racks):
            return "rack"
        return "host"

    def skipped(self, now_s: float, racks: bool = True) -> float:
        """Record a skipped offer and return the seconds until the next level is allowed."""
        if self._since_s is None:
            self._since_s = now_s
        waited_s = now_s - self._since_s
        steps = (self._until(1, racks), self._until(2, racks))
        return min((step - waited_s for step in steps if step > waited_s), default=0.0)

    def launched(self, level: Level) -> None:
        self._level = LEVELS.index(level)
        self._since_s = None

    def _until(self, level: int, racks: bool) -> float:
        """Return the wait in seconds before `level` (1 is rack, 2 is any) is allowed."""
        if self._level >= level:
            return 0.0
        if level == 1:
            return self._host_s
        return (self._host_s if self._level == 0 else 0.0) + (self._rack_s if racks else 0.0)
