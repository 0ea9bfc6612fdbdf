"""What `mesos-py run` knows and says about announced maintenance. This module does no I/O."""

from __future__ import annotations

import math
from typing import Final

from mesos_py.base.human_units import format_duration
from mesos_py.scheduler.maintenance import Maintenance

_MAX_HOSTS: Final = 3


class MaintenanceNotes:
    """The agents that maintenance keeps a job away from, and the warnings that were given."""

    def __init__(self, limit_s: float | None) -> None:
        self._limit_s = limit_s
        # Host names and periods by agent ID.
        self._excluded: dict[str, tuple[str, Maintenance]] = {}
        self._warned: set[Maintenance] = set()

    def excludes(self, agent_id: str, hostname: str, period: Maintenance, wall_s: float) -> bool:
        """Return whether the job's time limit reaches into an agent's maintenance, and note it."""
        if period.excludes(wall_s, self._limit_s):
            self._excluded[agent_id] = hostname, period
            return True
        self._excluded.pop(agent_id, None)
        return False

    def forget(self) -> None:
        """Forget the excluded agents, before all agents are examined again."""
        self._excluded.clear()

    def next_end_s(self, wall_s: float) -> float:
        """Return the time until an excluded agent can be used again, which may be infinite."""
        ends = (period.end_s - wall_s for _, period in self._excluded.values())
        return min((each for each in ends if each > 0), default=math.inf)

    def wait_reason(self, wall_s: float) -> str:
        """Return which hosts the time limit rules out, or "" if there are none."""
        rows = self._excluded.values()
        hosts = sorted({host for host, period in rows if period.is_pending(wall_s)})
        if not hosts:
            return ""
        more = f" and {len(hosts) - _MAX_HOSTS} more" if len(hosts) > _MAX_HOSTS else ""
        return f"--time-limit reaches into the maintenance of {', '.join(hosts[:_MAX_HOSTS])}{more}"

    def warning(self, hostname: str, period: Maintenance, wall_s: float) -> str:
        """Return the warning for a task that has started, once per period, or else ""."""
        if self._limit_s is not None or not period.is_pending(wall_s) or period in self._warned:
            return ""
        self._warned.add(period)
        left_s = period.start_s - wall_s
        when = f"in {format_duration(left_s)}" if left_s > 0 else "now"
        return (
            f"warning: {hostname} is due for maintenance {when}, which may end the task; "
            "with --time-limit, a task starts only where it can finish"
        )
