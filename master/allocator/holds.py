"""Compute which free resources of an agent are withheld for reasons other than bookings.

These *holds* cover lent CPUs, the resources of advance reservations and maintenance,
and the CPUs and memory set aside for free GPUs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from master.allocator.quantities import Quantities, add
from master.allocator.roles import Contender
from master.allocator.scheduler import windows
from mesos_py.allocation import AgentRow, ClusterView, Tenant, Window
from mesos_py.model.task_units import is_preemptible
from mesos_py.resources.gpu_surplus import kept_for_gpus


def latest_end_s(task: Tenant) -> float:
    """Return when a task reaches its time limit, assuming the longest possible loan."""
    if task.paused_since_s is None:
        return task.until_s
    return task.until_s + task.resumes_s - task.paused_since_s


def load_of(task: Tenant) -> windows.Load:
    scalars = task.resources.scalars
    return windows.Load(task.role, scalars, latest_end_s(task), is_preemptible(task.cost))


def kept_from_cpu_work(contender: Contender, agent: AgentRow, free_gpus: int) -> Quantities:
    """Return the resources set aside for free GPUs, or nothing for a GPU-capable framework."""
    if contender.gpu_capable or not free_gpus:
        return {}
    return kept_for_gpus(agent.total.plain.scalars, free_gpus) | {"gpus": free_gpus}


class Holds:
    """The free resources withheld for lending tasks, advance reservations, maintenance and GPUs.

    An instance is valid for one allocation cycle or transaction.

    Attributes:
        lent: The CPUs of lending tasks, by agent ID. The master's ledger counts these CPUs as free.
    """

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self.lent: dict[str, int] = {}
        for task in view.paused():
            add(self.lent, {task.agent_id: task.resources.scalars.get("cpus", 0)})
        # The resource usage of each agent that has advance reservations or maintenance: tasks,
        # offers, and the allocations recorded by `take`.
        self._loads: dict[str, list[windows.Load]] = {}

    def may_apply(self, agent: AgentRow) -> bool:
        has_gpus = "gpus" in agent.total.plain.scalars
        return has_gpus or bool(agent.windows) or agent.agent_id in self.lent

    def kept(
        self, contender: Contender, agent: AgentRow, in_the_way: Sequence[Window], now_s: float
    ) -> dict[str, int]:
        """Return the resources that are set aside from a framework's point of view."""
        kept = {"cpus": self.lent.get(agent.agent_id, 0)}
        if in_the_way:
            add(kept, windows.kept_by(agent, in_the_way, self._loads_on(agent), now_s))
        if not contender.gpu_capable and "gpus" in agent.total.plain.scalars:
            add(kept, kept_from_cpu_work(contender, agent, self._free_gpus(agent)))
        return {name: milli for name, milli in kept.items() if milli}

    def take(self, role: str, agent: AgentRow, amounts: Quantities, until_s: float) -> None:
        """Record a new allocation that the master's resource ledger does not show yet."""
        if agent.windows:
            self._loads_on(agent).append(windows.Load(role, amounts, until_s))

    def _free_gpus(self, agent: AgentRow) -> int:
        offers = (each.resources + each.reserved for each in self._view.on_offer(agent.agent_id))
        free = (self._view.free(agent.agent_id), *offers)
        return sum(each.plain.scalars.get("gpus", 0) for each in free)

    def _loads_on(self, agent: AgentRow) -> list[windows.Load]:
        if agent.agent_id not in self._loads:
            tasks, offers = self._view.tenants(agent.agent_id), self._view.on_offer(agent.agent_id)
            self._loads[agent.agent_id] = [
                *map(load_of, tasks),
                *(windows.Load(each.role, each.resources.scalars, math.inf) for each in offers),
            ]
        return self._loads[agent.agent_id]
