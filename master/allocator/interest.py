"""Whether a framework could want resources that are on offer to another one."""

from __future__ import annotations

from master.allocator.allowance import allowance
from master.allocator.cycle import skip_code
from master.allocator.headroom import Headroom, Part
from master.allocator.quantities import ESSENTIAL
from master.allocator.roles import Contender, Roster
from master.allocator.user_caps import UserCaps
from master.allocator.work import Work
from mesos_py.allocation import AgentRow, ClusterView, Grant
from mesos_py.policy import ancestors, is_under


def can_use(
    contender: Contender, agent: AgentRow, offered: Grant, headroom: Headroom, now_s: float
) -> bool:
    """Check suppression, admission, reservations, filters, constraints and minimum sizes."""
    if not contender.contending:
        return False
    resources = allowance(headroom, Work(contender, "interest"), agent, offered.resources).resources
    part = Part(resources, max_task_s=offered.max_task_s, whole=resources)
    code = skip_code(contender, agent, resources, part, now_s)
    if code == "too-small" and resources:
        # It may be enough together with the agent's other offers and free resources.
        fits = any(map(agent.total.plain.contains, contender.min_free))
        return fits and contender.allows(agent.agent_id, agent.host)
    return not code


def at_limit(roster: Roster, contender: Contender, offered: Grant, view: ClusterView) -> bool:
    """Check whether a limit would block the framework even after the offer came back."""
    if roster.user_caps and UserCaps(roster, view).why_exhausted(contender):
        return True
    if offered.resources.has_reserved:
        return False
    return any(
        view.held_under(above).get(name, 0) >= maximum
        for above in ancestors(contender.role)
        if not is_under(offered.role, above)
        for name, maximum in roster.tree[above].policy.limit.items()
        if name in ESSENTIAL
    )


def showed_no_interest(contender: Contender, offered: Grant) -> bool:
    """Check whether the contender saw these resources and declined its last offer in full.

    Many idle frameworks never suppress offers; they decline with a short filter instead.
    """
    seen = contender.granted_for(offered.max_task_s).get(offered.agent_id)
    return contender.declined and seen is not None and seen.contains(offered.resources)
