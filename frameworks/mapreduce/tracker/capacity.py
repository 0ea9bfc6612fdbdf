"""Watch the cell state for information that offers lack.

Opportunistic jobs need the cluster's idle resources, and retries need the sizes of the agents.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from frameworks.mapreduce.core.allocation.opportunism import Capacity
from frameworks.mapreduce.core.scheduler import SchedulerCore
from mesos_py import CellView, SchedulerDriver
from mesos_py.scheduler.avoidance import (
    agent_sizes,
)
from mesos_py.telemetry import logs

log = logs.get("mapreduce.tracker")

REPLAN_S: Final = 0.5


class CapacityWatch:
    """The tracker's subscription to the cell state. Use only on the engine thread."""

    def __init__(self, driver: SchedulerDriver, core: SchedulerCore) -> None:
        self._driver = driver
        self._core = core
        # When to read the cell state again, or None while no job needs the cell state.
        self.next_s: float | None = None
        core.set_agent_sizes(None)

    def refused(self, why: str) -> None:
        """Fall back to offers after the master has refused access to the cell state."""
        self._core.set_agent_sizes({})
        if self._core.wants_capacity():
            # `mapreduce run` shows only errors, and this disables a setting of the job.
            log.error("opportunistic jobs cannot see idle resources", why=why)
        else:
            log.warning("retries cannot see busy agents", why=why)

    def poll(self, now_s: float) -> None:
        """Start or stop watching as needed, and update the core when due."""
        opportunistic, retrying = self._core.wants_capacity(), self._core.wants_agent_sizes()
        if not (opportunistic or retrying):
            if self.next_s is not None:
                self._driver.unwatch_cell()
                self._core.set_agent_sizes(None)
            self.next_s = None
        elif self.next_s is None or now_s >= self.next_s:
            # Other jobs must keep running on a master that has no cell state.
            self._driver.watch_cell(tasks=opportunistic, required=False)
            self.next_s = now_s + REPLAN_S
            if (view := self._driver.cell()) is not None:
                self._core.set_agent_sizes(agent_sizes(view))
                if opportunistic:
                    self._core.set_capacity(capacity_of(view, self._driver.framework_id))


def capacity_of(view: CellView, framework_id: str) -> Capacity:
    """Sum the agents that the framework may use, and what is held there except by its tasks."""
    total: Counter[str] = Counter()
    taken: Counter[str] = Counter()
    for agent in view:
        if agent.roles and not agent.inactive:
            total.update(agent.total.plain.scalars)
            taken.update(agent.total.plain.scalars)
            taken.subtract(agent.free.plain.scalars)
            for task in agent.tasks:
                if task.framework_id == framework_id:
                    taken.subtract(task.resources.scalars)
    return Capacity(total, taken)
