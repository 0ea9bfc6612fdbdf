"""Choose the agents of `mesos-py run --together`. This module does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.cli.running.gang_job import GangJob
from mesos_py.cli.running.job import Job
from mesos_py.cli.running.shared import SharedOptions, SharedPlacement, offer_of
from mesos_py.resources import Resources, ranges
from mesos_py.resources.usable import for_role, usable


class GangPlacement(SharedPlacement):
    """Packs a whole gang onto few agents, with a spare port on that of instance 0."""

    def __init__(self, job: Job, options: SharedOptions) -> None:
        super().__init__(job, options)
        assert isinstance(job, GangJob)
        self._gang = job

    def decide(self, view: CellView) -> Transaction | None:
        """Place the gang if it is queued. Raises InvalidValue beyond the master's limits."""
        # An agent that refused some members must keep its ports, in case the leader moves there.
        allowed = self._backoff.refusals.allowed
        for agent_id in allowed.keys() & view.agents.keys():
            ports = view.agents[agent_id].total.ranges
            allowed[agent_id] = Resources(allowed[agent_id].scalars, ports)
        return super().decide(view)

    def _place(self, view: CellView) -> Transaction | None:
        gang, transaction = self._gang, self._transaction(view, gang=True)
        free = {agent.id: self._slots(transaction.free(agent)) for agent in transaction.agents()}
        agents = sorted(
            transaction.agents(),
            key=lambda agent: (
                not free[agent.id],
                gang.failures_on[agent.id],
                agent.unavailability is not None,
                not transaction.free(agent).has_reserved,
                -free[agent.id],
            ),
        )
        available = {agent.id: transaction.available(agent) for agent in agents}
        self.wait_reason = self.too_large = ""
        if (limits := self._limits(available)) is None:
            if any(map(self._slots, available.values())):
                self.wait_reason = f"{self._demand()}, and there is {self._supply(available)}"
            if not self._started:
                self.too_large = self._never_fits(view, transaction.role)
            return None
        counts, missing = Counter([next(iter(limits))]), gang.spec.instances - 1
        # Use all free resources before those of other tasks.
        for slots in (free, limits):
            for agent_id, limit in limits.items():
                if (more := min(missing, min(limit, slots[agent_id]) - counts[agent_id])) > 0:
                    counts[agent_id] += more
                    missing -= more
        self.preempting = any(count > free[agent_id] for agent_id, count in counts.items())
        shares = [(offer_of(view.agents[each], available[each]), n) for each, n in counts.items()]
        tasks = gang.launch_all(shares)
        self._open = [task.task_id.value for task in tasks]
        for task in tasks:
            transaction.launch(task)
        return transaction

    def _slots(self, resources: Resources) -> int:
        slots = self._gang.spec.slots_in(resources)
        return min(slots, self._gang.together.per_agent or slots)

    def _limits(self, agents: Mapping[str, Resources]) -> dict[str, int] | None:
        """Return how many members fit on each agent, the leader's first, or None if too few do."""
        spec = self._gang.spec
        limits = {each: n for each, resources in agents.items() if (n := self._slots(resources))}
        spare = sum(limits.values()) - spec.instances
        for agent_id, slots in limits.items() if spare >= 0 else ():
            ports = ranges.count(usable(agents[agent_id]).ranges.get("ports", ()))
            with_leader = min(slots, (ports - 1) // spec.ports) if spec.ports else slots
            if ports and with_leader and slots - with_leader <= spare:
                del limits[agent_id]
                return {agent_id: with_leader, **limits}
        return None

    def _never_fits(self, view: CellView, role: str) -> str:
        # Inactive agents count, because they may return.
        totals = {a.id: for_role(a.total, role, refines=True) for a in view if role in a.roles}
        if not view.agents or self._limits(totals) is not None:
            return ""
        return self._describe_too_large(view, role, self._supply(totals))

    def _demand(self) -> str:
        per_agent = self._gang.together.per_agent
        return super()._demand() + (f", at most {per_agent} per agent" if per_agent else "")

    def _supply(self, agents: Mapping[str, Resources]) -> str:
        room = sum(map(self._slots, agents.values()))
        return f"room for {room}" if room < self._gang.spec.instances else "no port for its leader"
