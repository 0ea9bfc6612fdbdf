"""The allocator's view of the cluster: the ledger plus details of revocable tasks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from master.core.state.agent_kinds import AgentKinds
from master.core.state.ledger import Ledger
from master.core.state.records import Agent, Framework, Offer, Task
from mesos_py.allocation import Tenant
from mesos_py.model.loans import Loans
from mesos_py.model.task_devices import devices_of
from mesos_py.model.task_states import TASK_RUNNING, is_terminal
from mesos_py.model.task_units import PREEMPTIBLE_BELOW, is_preemptible
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY, MILLI

_NO_LOANS: Final = Loans()


class TenantLedger(Ledger):
    """A ledger that implements `ClusterView`, using live references to the master's records.

    `Tenant.resources` excludes reserved resources, because they cannot be preempted.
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
        self.agent_kinds = AgentKinds()

    def offered_to(self, framework_id: str, role: str) -> dict[str, int]:
        found: dict[str, int] = {}
        framework = self._frameworks.get(framework_id)
        for offer_id in framework.offers if framework is not None else ():
            offer = self._offers[offer_id]
            for name, milli in offer.resources.plain.scalars.items() if offer.role == role else ():
                found[name] = found.get(name, 0) + milli
        return found

    def offers_to(self, framework_id: str) -> list[Tenant]:
        framework = self._frameworks.get(framework_id)
        offers = map(self._offers.__getitem__, framework.offers if framework is not None else ())
        return [
            Tenant(
                framework_id,
                o.role,
                "",
                o.resources.unreserved,
                o.made_s,
                short=o.max_task_s is not None and not o.backfill,
                agent_id=o.agent_id,
            )
            for o in offers
        ]

    def tenants(self, agent_id: str) -> list[Tenant]:
        """Return the tasks on an agent that the allocator may consider for preemption.

        A task that is already being killed is included only if preemption would shorten its grace
        period.
        """
        devices = self._agents[agent_id].devices if agent_id in self._agents else ()
        missing = {
            each.name: each.resource for each in devices if each.problem and not each.withheld
        }
        return [
            self._tenant(
                task, held, _take_missing(missing, task, held.unreserved) if missing else EMPTY
            )
            for task, held in self._tasks_on(agent_id)
            if not task.is_terminating
        ]

    def tenants_of(self, framework_id: str) -> list[Tenant]:
        framework = self._frameworks.get(framework_id)
        return [
            self._tenant(task, held)
            for task in (framework.tasks.values() if framework is not None else ())
            if not task.is_terminating
            and (held := self.allocation(task.agent_id, task.holder)) is not None
        ]

    def preemptible_of(self, framework_id: str) -> list[Tenant]:
        framework = self._frameworks.get(framework_id)
        if framework is None or not framework.has_declared_costs:
            return []
        return [task for task in self.tenants_of(framework_id) if is_preemptible(task.cost)]

    def leaving(self, agent_id: str) -> list[Tenant]:
        return [
            self._tenant(task, held)
            for task, held in self._tasks_on(agent_id)
            if task.is_terminating
        ]

    def paused(self) -> list[Tenant]:
        return [
            self._tenant(
                self._frameworks[holder.framework_id].tasks[holder.name],
                self._rows[agent_id].allocated[holder],
            )
            for agent_id, loans in self.loans().items()
            for holder in loans
        ]

    def _tasks_on(self, agent_id: str) -> Iterator[tuple[Task, Resources]]:
        """Yield the agent's non-terminal tasks, each with its allocation."""
        for holder, resources in self.allocations(agent_id).items():
            framework = self._frameworks.get(holder.framework_id)
            task = framework.tasks.get(holder.name) if framework is not None else None
            if holder.kind != "task" or task is None or task.agent_id != agent_id:
                continue
            if not is_terminal(task.state):
                yield task, resources

    def mixed_gpus(self, agent_id: str) -> list[tuple[str, tuple[str, str] | None]]:
        agent = self._agents.get(agent_id)
        if agent is None or agent.gpu_models is None:
            return []
        holders = {
            name: (task.framework_id, task.task_id)
            for task, _ in self._tasks_on(agent_id)
            for name in devices_of(task.statuses)
        }
        usable = (
            d for d in agent.devices if d.resource == "gpus" and not (d.problem or d.withheld)
        )
        return [(each.gpu_model, holders.get(each.name)) for each in usable]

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

    def _tenant(self, task: Task, held: Resources, missing: Resources = EMPTY) -> Tenant:
        """Describe a task for the allocator.

        Every scheduling pass reads the result, so it is cached in `task.tenant`. Code that changes
        the task's loans must clear that cache.
        """
        unit, known, loans = task.unit, task.tenant, task.loans or _NO_LOANS
        # A task that is being killed no longer counts for its service or gang. It is the cheapest
        # victim, but may be saving a checkpoint, so it does not become preemptible.
        is_stopping, cost = task.kill_pending and task.has_long_grace, task.revocation_cost
        if is_stopping:
            unit = unit._replace(gang="", service="", min_ready=0)
            cost = 0.0 if is_preemptible(cost) else PREEMPTIBLE_BELOW
        can_pause = unit.pausable and task.can_lend_on(self._agents[task.agent_id])
        is_idle = task.idle is not None and task.idle.is_reclaimable
        is_constant = missing is EMPTY and not unit.service and not is_idle
        if (
            known is not None
            and is_constant
            and known.resources is held
            and known.can_pause is can_pause
            and (known.role, known.short) == (task.role, task.short)
        ):
            return known
        found = Tenant(
            task.framework_id,
            task.role,
            task.task_id,
            held.unreserved,
            task.launched_s,
            cost,
            task.short,
            task.precedence,
            task.agent_id,
            task.until_s,
            missing=missing,
            unit=unit,
            ready=not unit.service or _is_ready(task),
            can_pause=can_pause,
            paused_s=loans.ended_s,
            paused_since_s=loans.since_s,
            resumes_s=loans.until_s,
            recent_loans=loans.recent,
            is_idle=is_idle and self._agents[task.agent_id].connected,
        )
        task.tenant = found if is_constant else None
        return found


def _is_ready(task: Task) -> bool:
    """Return whether a task is running and has passed its latest health check, if it has one."""
    if task.state != TASK_RUNNING:
        return False
    if task.extras is None or not task.extras.HasField("health_check"):
        return True
    results = (status.healthy for status in task.statuses if status.HasField("healthy"))
    return [False, *results][-1]


def _take_missing(missing: dict[str, str], task: Task, held: Resources) -> Resources:
    """Return the amounts of a task's unavailable devices, and remove them from `missing`.

    `missing` maps the name of each unavailable device to its resource name, such as "gpus".
    """
    amounts: dict[str, int] = {}
    for name in devices_of(task.statuses):
        resource = missing.get(name, "")
        # Count no more devices than the task holds. Every task in a task group lists all of its
        # executor's devices.
        if (milli := amounts.get(resource, 0) + MILLI) <= held.scalars.get(resource, 0):
            amounts[resource] = milli
            del missing[name]
    return Resources(amounts)
