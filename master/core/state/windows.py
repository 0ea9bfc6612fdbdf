"""Convert maintenance and advance reservations to the allocator's `Window` periods.

Operators give wall-clock times, but the allocator uses the monotonic clock. All times are converted
with one stored offset, which changes only when the wall clock jumps. Converting the same schedule
twice therefore gives equal results.
"""

from __future__ import annotations

import math
from typing import Final

from master.core.state.calendar import Calendar
from master.core.state.records import Agent
from mesos_py.allocation import Window
from mesos_py.base.clock import Now
from mesos_py.v1 import types_pb2 as pb

# If the wall clock moves by more than this relative to the monotonic clock, it counts as a jump.
MAX_DRIFT_S: Final = 0.5


def maintenance_times(times: pb.Unavailability) -> tuple[float, float]:
    """Return the start and end of maintenance on the wall clock. The end may be infinite."""
    start_s = times.start.nanoseconds / 1e9
    length_s = times.duration.nanoseconds / 1e9 if times.HasField("duration") else math.inf
    return start_s, start_s + length_s


class Windows:
    """A converter from maintenance and advance reservations to `AgentRow.windows`."""

    def __init__(self) -> None:
        # Wall-clock time minus monotonic time.
        self._offset_s = math.inf
        # Whether an advance reservation is short of agents. If so, any agent change triggers
        # another attempt to place the reservation.
        self.awaits_agents = False

    def synchronize(self, now: Now) -> bool:
        """Update the clock offset if the wall clock has jumped. Return whether it has."""
        offset_s = now.wall_s - now.monotonic_s
        if abs(offset_s - self._offset_s) <= MAX_DRIFT_S:
            return False
        self._offset_s = offset_s
        return True

    def of(self, agent: Agent, calendar: Calendar, now: Now) -> tuple[Window, ...]:
        """Return the agent's maintenance and advance reservation periods in monotonic time."""
        if not has_windows(agent, calendar):
            return ()
        if self._offset_s == math.inf:
            self.synchronize(now)
        offset_s = self._offset_s
        found = [
            Window(
                each.name,
                each.role,
                each.start_s - offset_s,
                each.end_s - offset_s,
                resources,
                each.closed_s - offset_s,
            )
            for each, resources in calendar.on(agent)
        ]
        if agent.unavailability is not None:
            start_s, end_s = maintenance_times(agent.unavailability)
            found.append(Window("", "", start_s - offset_s, end_s - offset_s))
        return tuple(sorted(found, key=lambda each: each.start_s))


def has_windows(agent: Agent, calendar: Calendar) -> bool:
    """Return whether an agent has maintenance or an advance reservation."""
    return agent.unavailability is not None or bool(calendar.on(agent))
