"""Let work that a per-user cap holds back preempt the same user's less important work."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from master.allocator.scheduler.model import Model
from master.allocator.scheduler.policy import Cause
from master.allocator.scheduler.rights import Claim
from master.allocator.scheduler.units import Unit, Units
from master.allocator.scheduler.waits import Wait


def victims_for(model: Model, wait: Wait, claim: Claim) -> list[Unit]:
    """Return the user's youngest tasks whose end would let `wait` start within the caps."""
    policy, members = model.policy, model.policy.roster.roles[wait.contender.role].members
    own = dict.fromkeys(each.pair for each in members.values() if each.user == wait.contender.user)

    def may_stop(unit: Unit) -> bool:
        if (unit.first.framework_id, unit.first.role) not in own:
            return False
        right = claim.right(unit, policy.pool_of(unit.first.agent_id), wait.size)
        return unit.is_leaving or (right is not None and right.cause is Cause.OWN_WORK)

    def is_enough(units: Sequence[Unit]) -> bool:
        caps = policy.new_caps()
        for unit in units:
            is_job = not (unit.is_leaving or unit.first.unit.service)
            caps.stop(wait.contender, unit.tasks, is_job=is_job)
        return caps.fitting(wait.contender, wait.need, wait.together)[0] > 0

    agent_ids = filter(model.has_agent, [*wait.agents, *_agents_of(model.units, own)])
    units = dict.fromkeys(u for each in dict.fromkeys(agent_ids) for u in model.units.on(each))
    options = sorted(
        filter(may_stop, units), key=lambda u: (not u.is_leaving, not u.noticed_for, -u.since_s)
    )
    if not (options and is_enough(options)):
        return []
    picked = next(options[:n] for n in range(len(options) + 1) if is_enough(options[:n]))
    for unit in picked[::-1]:
        if is_enough(rest := [each for each in picked if each is not unit]):
            picked = rest
    return picked


def _agents_of(units: Units, pairs: Iterable[tuple[str, str]]) -> list[str]:
    return [task.agent_id for framework_id, _ in pairs for task in units.of_framework(framework_id)]
