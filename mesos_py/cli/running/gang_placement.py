"""Choose the agents of `mesos-py run --together`. This module does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.cli.running.gang_job import GangJob
from mesos_py.cli.running.job import Job
from mesos_py.cli.running.shared import SharedOptions, SharedPlacement, offer_of
from mesos_py.resources import Resources, ranges
from mesos_py.resources.usable import usable
from mesos_py.scheduler.placement import best_fit, divide_gang, gang_order


class GangPlacement(SharedPlacement):
    """The placement of a whole gang, with a spare port for its leader (instance 0)."""

    def __init__(self, job: Job, options: SharedOptions) -> None:
        super().__init__(job, options)
        assert isinstance(job, GangJob)
        self._gang = job

    def decide(self, view: CellView) -> Transaction | None:
        """Place the gang if it is queued. Raises InvalidValue if it exceeds the master's limits."""
        # After the master refuses a launch on an agent, `allowed` limits the resources to try
        # there. Exempt ports from that limit, because the gang's leader needs a port.
        allowed = self._backoff.refusals.allowed
        for agent_id in allowed.keys() & view.agents.keys():
            ports = view.agents[agent_id].total.ranges
            allowed[agent_id] = Resources(allowed[agent_id].scalars, ports)
        return super().decide(view)

    def _place_on(self, view: CellView) -> Transaction | None:
        gang, transaction = self._gang, self._transaction(view, gang=True)
        free = {agent.id: self._slots(transaction.free(agent)) for agent in transaction.agents()}
        tiers = {
            a.id: (not free[a.id], *self._tier(view, a), not transaction.free(a).has_reserved)
            for a in transaction.agents()
        }
        agents = gang_order(
            sorted(transaction.agents(), key=lambda agent: agent.id),
            gang.spec.instances,
            tier=lambda agent: tiers[agent.id],
            slots=lambda agent: free[agent.id],
            fit=lambda agent: best_fit(transaction.free(agent)),
        )
        available = {agent.id: transaction.available(agent) for agent in agents}
        self.wait_reason = self.too_large = ""
        if (limits := self._limits(available)) is None:
            if any(map(self._slots, available.values())):
                self.wait_reason = f"{self._demand()}, and there is {self._supply(available)}"
            if not self._started:
                self.too_large = self._never_fits(view, transaction.role)
            return None
        counts = Counter([next(iter(limits))])
        spread_by = tiers.__getitem__ if gang.spec.spread else None
        # Use all free resources before preempting other tasks.
        for slots in (free, limits):
            room = {each: min(limit, slots[each]) for each, limit in limits.items()}
            counts = divide_gang(
                room, gang.spec.instances, spread_by=spread_by, placed=counts.elements()
            )
        self.preempting = any(count > free[agent_id] for agent_id, count in counts.items())
        shares = [(offer_of(view.agents[each], available[each]), n) for each, n in counts.items()]
        tasks = gang.launch_all(shares)
        self._open = [task.task_id.value for task in tasks]
        for task in tasks:
            transaction.launch(task)
        return transaction

    def _tier(self, view: CellView, agent: CellAgent) -> tuple[int, ...]:
        return self._gang.failures_on[agent.id], *super()._tier(view, agent)

    def _slots(self, resources: Resources) -> int:
        slots = self._gang.spec.slots_in(resources)
        return min(slots, self._gang.together.per_agent or slots)

    def _limits(self, agents: Mapping[str, Resources]) -> dict[str, int] | None:
        """Return how many members fit on each agent, or None if the whole gang does not fit.

        The first entry is the agent of the gang's leader.
        """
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
        totals = self._idle(view, role)
        if not view.agents or self._limits(totals) is not None:
            return ""
        return self._describe_too_large(view, role, self._supply(totals))

    def _demand(self) -> str:
        per_agent = self._gang.together.per_agent
        return super()._demand() + (f", at most {per_agent} per agent" if per_agent else "")

    def _supply(self, agents: Mapping[str, Resources]) -> str:
        room = sum(map(self._slots, agents.values()))
        return f"room for {room}" if room < self._gang.spec.instances else "no port for its leader"
