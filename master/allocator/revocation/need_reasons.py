"""Describe what is being done for a framework's unmet needs, or why nothing is."""

from __future__ import annotations

import math
from collections.abc import Iterable

from master.allocator.placement import usable_by
from master.allocator.revocation.fair_policy import FairPolicy
from master.allocator.revocation.holds import Hold, Holds, describe_holders
from master.allocator.revocation.needs import Bundle, running_members
from master.allocator.revocation.quantities import count_fitting, repeated
from master.allocator.roles import Contender
from mesos_py.policy import ancestors, is_under
from mesos_py.resources import Resources
from mesos_py.resources.vector import milli_text


def subject(bundle: Bundle, count: int) -> str:
    """Name the waiting units of a need."""
    if bundle.gang and count > 1:
        return f"the gang of {count} x {bundle.resources}"
    return f"its next task of {bundle.resources}"


def own_holds(holds: Holds, contender: Contender, bundle: Bundle, now_s: float) -> str:
    """Describe the holds and revocations for a need, or return "" if there are none."""
    mine = [h for h in holds.all() if h.is_for(contender) and bundle in h.bundles]
    if not mine:
        return ""
    text = f"freed resources are held for it on {_agents(len({hold.agent_id for hold in mine}))}"
    if tasks := sum(len(each.task_ids) for hold in mine for each in hold.in_progress):
        return f"{text}, and {tasks} {'task is' if tasks == 1 else 'tasks are'} being revoked"
    unit = mine[0].unit
    if unit is None or unit.ready:
        return f"{text}, and it has not used them yet"
    if unit.is_turn:
        return f"{text} for {max(0.0, unit.until_s - now_s):.0f} s, since others need them too"
    if now_s < unit.start_s < math.inf:
        return f"{text} until running tasks end, in at most {unit.start_s - now_s:.0f} s"
    return f"{text} until running tasks end"


def others_holds(holds: Iterable[Hold], names: dict[str, str]) -> str:
    """Describe the holds of other frameworks on agents that a need could use."""
    found = list(holds)
    if not found:
        return ""
    agents = _agents(len({hold.agent_id for hold in found}))
    return f"resources on {agents} are held for {describe_holders(found, names)} (held)"


def limit(policy: FairPolicy, contender: Contender, bundle: Bundle, count: int) -> str:
    """Describe the limit that keeps a need from starting, or return ""."""
    for name, milli in repeated(bundle.resources, count).scalars.items():
        for role in ancestors(contender.role):
            most = policy.roster.tree[role].policy.limit.get(name)
            held = policy.held_under(role, contender).get(name, 0)
            if most is not None and held + milli > most:
                text = f"role {role!r} is limited to {milli_text(most)} {name}"
                return f"{text} and holds {milli_text(held)} (limit)"
    return ""


def fits_now(policy: FairPolicy, contender: Contender, bundle: Bundle, count: int) -> bool:
    """Return whether `count` units fit into resources that are free or on offer."""
    view, reach = policy.view, policy.reach
    demand = policy.demands[contender.framework_id][contender.role]
    for agent in reach.agents(reach.of_bundle(contender, bundle)):
        free = view.free(agent.agent_id)
        for offer in view.on_offer(agent.agent_id):
            free += offer.resources + offer.reserved
        fitting = count_fitting(usable_by(contender, free), bundle.resources)
        running = running_members(view, contender, demand, bundle, agent.agent_id)
        count -= min(fitting, max(0, bundle.per_agent - running)) if bundle.per_agent else fitting
        if count <= 0:
            return True
    return False


def guarantee(policy: FairPolicy, contender: Contender, bundle: Bundle, count: int) -> str:
    """Describe the unmet guarantees that keep free resources from a need, or return ""."""
    view, everywhere = policy.view, policy.reach.everywhere
    for name, milli in repeated(bundle.resources, count).scalars.items():
        unmet = {
            role.name: role.policy.guarantee.get(name, 0) - view.held_under(role.name).get(name, 0)
            for role in policy.roster.roles.values()
            if not is_under(contender.role, role.name)
        }
        unmet = {role: missing for role, missing in unmet.items() if missing > 0}
        free = 0
        for agent in policy.reach.agents(everywhere) if unmet else ():
            offers = (each.resources for each in view.on_offer(agent.agent_id))
            free += sum(each.scalars.get(name, 0) for each in (view.free(agent.agent_id), *offers))
        if unmet and milli + sum(unmet.values()) > free:
            owners = " and ".join(f"role {role!r}" for role in sorted(unmet)[:3])
            return f"the free {name} are set aside for the guarantees of {owners} (quota)"
    return ""


def next_attempt(wait_s: float) -> str:
    """Describe a framework's backoff, or return "" if it has none."""
    if wait_s <= 0:
        return ""
    return f"resources were set aside for it before; the next attempt is in {wait_s:.0f} s"


def share(
    policy: FairPolicy, contender: Contender, bundle: Bundle, count: int, *, tried: bool
) -> str:
    """Say why no task is revoked for a need that does not fit, if a round has `tried`."""
    if not policy.revokes:
        return "it waits for tasks to end, because the master runs with --revocation off"
    if policy.is_entitled(contender, bundle, count):
        if not tried:
            return "it is within its share, so the master is about to look for tasks to revoke"
        return (
            "it is within its share, but the tasks in its way are within their own shares, cannot "
            "be revoked or have only just started"
        )
    guarantee = policy.guarantees.of(contender.framework_id, contender.role)
    amounts = Resources({n: guarantee[n] for n in bundle.resources.scalars if guarantee.get(n)})
    return f"it is beyond the framework's share ({amounts or 'none'}), so it waits for tasks to end"


def _agents(count: int) -> str:
    return "1 agent" if count == 1 else f"{count} agents"
