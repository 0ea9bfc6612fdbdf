"""Track and report scheduled maintenance for `mesos-py run`. This module does no I/O."""

from __future__ import annotations

import math
from typing import Final

from mesos_py.base.human_units import format_duration
from mesos_py.scheduler.maintenance import Maintenance

_MAX_HOSTS: Final = 3


class MaintenanceNotes:
    """The agents that a job cannot use because of maintenance, and the warnings already shown."""

    def __init__(self, limit_s: float | None) -> None:
        self._limit_s = limit_s
        # The host name and maintenance period of each excluded agent, by agent ID.
        self._excluded: dict[str, tuple[str, Maintenance]] = {}
        self._warned: set[Maintenance] = set()

    def excludes(self, agent_id: str, hostname: str, period: Maintenance, wall_s: float) -> bool:
        """Return and record whether the job's time limit overlaps an agent's maintenance."""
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
        """Return a message naming the hosts whose maintenance overlaps the time limit, or ""."""
        rows = self._excluded.values()
        hosts = sorted({host for host, period in rows if period.is_pending(wall_s)})
        if not hosts:
            return ""
        more = f" and {len(hosts) - _MAX_HOSTS} more" if len(hosts) > _MAX_HOSTS else ""
        return f"--time-limit reaches into the maintenance of {', '.join(hosts[:_MAX_HOSTS])}{more}"

    def warning(self, hostname: str, period: Maintenance, wall_s: float) -> str:
        """Return a warning that maintenance may interrupt a started task, or "".

        Each maintenance period causes at most one warning.
        """
        if self._limit_s is not None or not period.is_pending(wall_s) or period in self._warned:
            return ""
        self._warned.add(period)
        left_s = period.start_s - wall_s
        when = f"in {format_duration(left_s)}" if left_s > 0 else "now"
        return (
            f"warning: {hostname} is due for maintenance {when}, which may end the task; "
            "with --time-limit, a task starts only where it can finish"
        )
