"""Apply the rules for offers to the claims of shared-state transactions."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from master.allocator.headroom import Headroom
from master.allocator.placement import exclusion
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, Grant, Skip, Tenant
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text


class Gate:
    """The `ClaimGate` of the built-in allocators. `Headroom.begin` must have been called."""

    def __init__(
        self,
        contender: Contender,
        agents: Mapping[str, AgentRow],
        headroom: Headroom,
        on_claimed: Callable[[Grant], None],
        now_s: float,
    ) -> None:
        self._contender = contender
        self._agents = agents
        self._headroom = headroom
        self._on_claimed = on_claimed
        self._restricted = headroom.restricts(contender)
        self._now_s = now_s
        headroom.credit_gang_holds(contender)

    def excludes(self, agent_id: str) -> Skip | None:
        contender, agent = self._contender, self._agents[agent_id]
        reservations = self._headroom.reservations
        match code := exclusion(contender, agent, reservations):
            case "":
                return None
            case "reserved":
                text = f"the agent is dedicated to role {min(reservations.owners(agent))!r}"
            case "gpu-only":
                text = "the agent has GPUs and the framework lacks the GPU_RESOURCES capability"
            case _:
                text = "the framework's constraints exclude the agent"
        return Skip(code, text, agent_id)

    def limit_duration(self, max_task_s: float) -> None:
        self._headroom.held.ends_s = self._now_s + max_task_s

    def check(self, agent_id: str, resources: Resources, available: Resources) -> Skip | None:
        if not self._restricted and not available.has_reserved:
            return None
        agent = self._agents[agent_id]
        part = self._headroom.part(self._contender, agent, available, "claim")
        if part.resources is available or part.resources.contains(resources):
            return None
        code = part.code or "reserved"
        if code in ("limit", "quota"):
            for name, cap in self._headroom.caps(self._contender.role, agent).items():
                if cap.maximum < resources.scalars.get(name, 0):
                    return Skip(cap.code, self._describe_cap(name, cap.role), agent_id)
        return Skip(code, self._describe(code), agent_id)

    def charge(self, agent_id: str, resources: Resources) -> None:
        if self._restricted:
            self._headroom.charge_claim(self._contender, self._agents[agent_id], resources)

    def release(self, agent_id: str, tenant: Tenant, sign: int = 1) -> None:
        agent, amounts = self._agents[agent_id], tenant.resources.scalars
        self._headroom.assume(tenant.role, agent, amounts, -sign, short=tenant.short)

    def protects(self, tenant: Tenant) -> bool:
        quota = self._headroom.quota
        return quota.breaks_guarantee(tenant.role, tenant.resources.scalars, self._contender.role)

    def claimed(self, agent_id: str, resources: Resources) -> None:
        contender = self._contender
        self._on_claimed(Grant(contender.framework_id, contender.role, agent_id, resources))

    def _describe_cap(self, name: str, limited_role: str) -> str:
        if not limited_role:
            return f"the free {name} are set aside for the guarantees of other roles"
        limit = milli_text(self._headroom.quota.limit(limited_role, name))
        return f"role {limited_role!r} is limited to {limit} {name}"

    def _describe(self, code: str) -> str:
        match code:
            case "not-admitted":
                return self._headroom.admission.waiting[self._contender.framework_id]
            case "held":
                return "the resources are held for another framework"
            case "short-only":
                return "the resources are set aside for short tasks"
            case "limit":
                return f"role {self._contender.role!r} has reached its limit"
            case "quota":
                return "the resources are set aside for the guarantees of other roles"
            case _:
                return "the resources are reserved for another role"
