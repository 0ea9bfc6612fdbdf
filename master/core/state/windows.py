"""Describe maintenance and advance reservations to the allocator, as windows on agents.

Operators give wall-clock times, and the allocator works on the monotonic clock. All windows are
converted with one offset, which changes only when the wall clock jumps. An agent's windows are
therefore equal each time that they are built.
"""

from __future__ import annotations

import math
from typing import Final

from master.core.state.calendar import Calendar
from master.core.state.records import Agent
from mesos_py.allocation import Window
from mesos_py.base.clock import Now
from mesos_py.v1 import types_pb2 as pb

# A larger change of the offset counts as a jump of the wall clock.
MAX_DRIFT_S: Final = 0.5


def maintenance_times(times: pb.Unavailability) -> tuple[float, float]:
    """Return the start and end of maintenance on the wall clock. The end may be infinite."""
    start_s = times.start.nanoseconds / 1e9
    length_s = times.duration.nanoseconds / 1e9 if times.HasField("duration") else math.inf
    return start_s, start_s + length_s


class Windows:
    """The source of `AgentRow.windows`."""

    def __init__(self) -> None:
        # Wall-clock time minus monotonic time.
        self._offset_s = math.inf
        # Whether a reservation lacks agents. If so, any agent change triggers a review of the
        # calendar.
        self.awaits_agents = False

    def synchronize(self, now: Now) -> bool:
        """Follow a jump of the wall clock. Return whether there was one."""
        offset_s = now.wall_s - now.monotonic_s
        if abs(offset_s - self._offset_s) <= MAX_DRIFT_S:
            return False
        self._offset_s = offset_s
        return True

    def of(self, agent: Agent, calendar: Calendar, now: Now) -> tuple[Window, ...]:
        """Return the agent's windows."""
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
