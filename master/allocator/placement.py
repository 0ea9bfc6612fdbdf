"""Decide on which agents a framework's tasks can run.

Scheduling passes, transactions and `explain` share these checks.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from master.allocator.needs import allows
from master.allocator.quantities import Quantities, covers, subtract
from master.allocator.reservations import Reservations, may_use
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, Need, Tenant
from mesos_py.resources import Resources
from mesos_py.resources.gpu_surplus import kept_for_gpus
from mesos_py.resources.usable import for_role, usable


def exclusion(contender: Contender, agent: AgentRow, reservations: Reservations) -> str:
    """Return the reason code if a framework may not use an agent at all, or else ""."""
    owners = reservations.owners(agent)
    if owners and not may_use(contender.role, owners):
        return "reserved"
    may_use_gpu_agent = contender.gpu_capable or contender.uses_gpu_surplus
    if not may_use_gpu_agent and "gpus" in agent.total.plain.scalars:
        return "gpu-only"
    try:
        return "" if contender.allows(agent.agent_id, agent.host) else "constraint"
    except Exception:
        # A broken constraint must not affect other frameworks. The allocation cycle reports it.
        return "constraint"


def usable_by(contender: Contender, resources: Resources) -> Resources:
    """Return the unreserved and reserved resources that a framework may use, as plain amounts."""
    return usable(for_role(resources, contender.role, refines=contender.refines))


def beside_gpus(contender: Contender, agent: AgentRow, free: Quantities) -> Quantities:
    """Return the part of `free` that the free GPUs of an agent leave to a framework."""
    if contender.gpu_capable or (gpus := free.get("gpus", 0)) <= 0:
        return free
    return subtract(free, kept_for_gpus(agent.total.plain.scalars, gpus) | {"gpus": gpus})


def capacity_for(contender: Contender, agent: AgentRow) -> Resources:
    """Return what a framework could use of an agent that runs no tasks."""
    total = usable_by(contender, agent.total)
    scalars = beside_gpus(contender, agent, total.scalars)
    return total if scalars is total.scalars else Resources(dict(scalars), total.ranges, total.sets)


def can_host(contender: Contender, need: Need, agent: AgentRow, reservations: Reservations) -> bool:
    """Return whether the agent could run one task of `need` if the agent were empty."""
    return (
        agent.active
        and allows(need, agent)
        and capacity_for(contender, agent).contains(need.resources)
        and not exclusion(contender, agent, reservations)
        and meets_minimum(contender, agent.total.plain.scalars)
    )


def meets_minimum(contender: Contender, amounts: Quantities) -> bool:
    """Return whether `amounts` meets the framework's minimum offer size."""
    if not contender.min_free or contender.watching:
        return True
    return any(covers(amounts, each.scalars) for each in contender.min_free)


def busy_since_s(tasks: Iterable[Tenant]) -> float:
    """Return when the oldest GPU task without a time limit started, or infinity."""
    unlimited = (t for t in tasks if t.until_s == math.inf and "gpus" in t.resources.scalars)
    return min((task.since_s for task in unlimited), default=math.inf)
