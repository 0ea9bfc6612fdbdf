"""The allocator's view of the cluster: the ledger plus details of revocable tasks."""

from __future__ import annotations

from collections.abc import Mapping

from master.core.state.ledger import Ledger
from master.core.state.records import Agent, Framework, Offer, Task
from mesos_py.allocation import Tenant
from mesos_py.model.task_devices import devices_of
from mesos_py.model.task_states import is_terminal
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY, MILLI


class TenantLedger(Ledger):
    """A ledger that implements `ClusterView`, using live references to the master's records.

    Tenants exclude reserved resources, which cannot be revoked.
    """

    def __init__(
        self,
        frameworks: Mapping[str, Framework],
        offers: Mapping[str, Offer],
        agents: Mapping[str, Agent],
    ) -> None:
        super().__init__()
        self._frameworks = frameworks
        self._offers = offers
        self._agents = agents

    def offered_to(self, framework_id: str, role: str) -> dict[str, int]:
        found: dict[str, int] = {}
        framework = self._frameworks.get(framework_id)
        for offer_id in framework.offers if framework is not None else ():
            offer = self._offers[offer_id]
            for name, milli in offer.resources.plain.scalars.items() if offer.role == role else ():
                found[name] = found.get(name, 0) + milli
        return found

    def tenants(self, agent_id: str) -> list[Tenant]:
        """Return the agent's non-terminal tasks that are not already being killed."""
        found = []
        devices = self._agents[agent_id].devices if agent_id in self._agents else ()
        missing = {
            each.name: each.resource for each in devices if each.problem and not each.withheld
        }
        for holder, resources in self.allocations(agent_id).items():
            framework = self._frameworks.get(holder.framework_id)
            task = framework.tasks.get(holder.name) if framework is not None else None
            if holder.kind != "task" or task is None or task.agent_id != agent_id:
                continue
            if task.kill_pending or is_terminal(task.state):
                continue
            found.append(
                Tenant(
                    holder.framework_id,
                    holder.role,
                    holder.name,
                    resources.unreserved,
                    task.launched_s,
                    task.revocation_cost,
                    holder.short,
                    task.precedence,
                    agent_id,
                    task.until_s,
                    missing=_take_missing(missing, task, resources.unreserved)
                    if missing
                    else EMPTY,
                )
            )
        return found

    def on_offer(self, agent_id: str) -> list[Tenant]:
        return [
            Tenant(
                one.framework_id,
                one.role,
                "",
                one.resources.unreserved,
                one.since_s,
                short=one.short,
                reserved=one.resources - one.resources.unreserved,
            )
            for one in self.offers(agent_id)
        ]


def _take_missing(missing: dict[str, str], task: Task, held: Resources) -> Resources:
    """Remove a task's devices from `missing` (name to resource), and return their amounts."""
    amounts: dict[str, int] = {}
    for name in devices_of(task.statuses):
        resource = missing.get(name, "")
        # The members of a task group all list their executor's devices.
        if (milli := amounts.get(resource, 0) + MILLI) <= held.scalars.get(resource, 0):
            amounts[resource] = milli
            del missing[name]
    return Resources(amounts)
