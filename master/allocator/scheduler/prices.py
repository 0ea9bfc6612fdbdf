"""Price one task or gang as a victim: what its preemption frees, and what it costs."""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from master.allocator.quantities import dominant, subtract
from master.allocator.scheduler.model import Model, Site
from master.allocator.scheduler.policy import Cause
from master.allocator.scheduler.units import Unit, keeps_minimum, ready_without
from master.allocator.scheduler.waits import Wait
from mesos_py.resources import Resources
from mesos_py.resources.overlap import overlap
from mesos_py.victims import Victim, VictimPolicy


class Price(NamedTuple):
    """The cost of preempting one or more victims. The fields are compared in order.

    Attributes:
        tier: A coarse ranking: whether the victim needs a new preemption notice, is a last resort
            or harms a service, and the resource plan's reclaim order.
        cost: The result of the victim policy.
        deficit: How far the victim's user would fall below its fair share.
        work: The work that would be lost: the victim's resources times its age.
    """

    tier: tuple[int, ...]
    cost: float
    deficit: float
    work: float


FREE: Final = Price((), 0.0, 0.0, 0.0)


class Choice(NamedTuple):
    """A task or gang chosen as a victim. `cause` is None if it will exit in time by itself."""

    unit: Unit
    cause: Cause | None
    price: Price

    @property
    def is_new(self) -> bool:
        """Whether the victim still has to be sent a preemption notice."""
        return self.cause is not None and not self.unit.noticed_for


def total_price(victims: Sequence[Choice]) -> Price:
    tiers, *amounts = zip(FREE, *(each.price for each in victims), strict=True)
    return Price(max(tiers), *map(sum, amounts))


def harm_of(model: Model, unit: Unit) -> int:
    """Rank the harm to service availability of preempting a task or gang, from 0 to 4.

    Batch work is 0. A service instance is 1 if it is not ready, 2 if the service keeps its
    minimum without it, 3 if the service falls below its minimum, and 4 if it is the last ready
    instance.
    """
    task = unit.first
    if not task.unit.service:
        return 0
    if not task.ready:
        return 1
    instances, stopped = model.units.instances_of(task), (*model.stopped, unit)
    if keeps_minimum(instances, stopped):
        return 2
    return 3 if ready_without(instances, stopped) else 4


def is_reserved_elsewhere(model: Model, wait: Wait, unit: Unit, site: Site) -> bool:
    """Return whether `unit` uses an advance reservation that the waiting role does not share.

    The agent `site` is checked only for a preemptible waiting task, because no other task could use
    reserved resources that are freed there.
    """
    role = wait.contender.role
    agents = (model.site(task.agent_id).agent for task in unit.tasks)
    return any(
        model.rules.has_reservation(unit.first.role, agent)
        and not model.rules.has_reservation(role, agent)
        for agent in agents
        if agent is not site.agent or model.is_guest(wait)
    )


def helps(wait: Wait, unit: Unit, lacking: Collection[str]) -> bool:
    """Return whether `unit` holds anything that the waiting task lacks."""
    size = wait.need.resources
    if size.ranges or size.sets:
        return any(overlap(size, task.reusable) for task in unit.tasks)
    return any(name in task.reusable.scalars for task in unit.tasks for name in lacking)


def costs_of(
    model: Model, unit: Unit, site: Site, victim_policy: VictimPolicy
) -> tuple[float, float, float] | None:
    """Return a victim's `cost`, `deficit` and `work`, as defined in `Price`.

    Returns None, which spares the victim, if the victim policy fails.
    """
    first = unit.first
    total = model.policy.view.cluster_total()
    user = model.path(site.pool, first.framework_id, first.role)[-2]
    over, cost, work, fraction = dominant(subtract(user.held, user.share), total), 0.0, 0.0, 0.0
    for task in unit.tasks:
        ran_s = max(0.0, model.now_s - task.since_s)
        size = dominant(task.resources.scalars, total)
        fraction += size
        try:
            cost += victim_policy(Victim(task, ran_s, size, over))
        except Exception as error:
            model.on_failure(task.framework_id, error)
            return None
        work += size * ran_s if size else 0.0
    return None if math.isnan(cost) else (cost, max(0.0, round(fraction - over, 9)), work)


def supply_of(wait: Wait, unit: Unit, site: Site, lacking: Collection[str]) -> float:
    """Score a victim by how much of each lacking resource it frees on an agent."""
    tasks = [task for task in unit.tasks if task.agent_id == site.agent.agent_id]
    size, wanted = wait.size, wait.need.resources
    # Favour a victim that holds a specific port or device that the waiting task requests,
    # because no other victim can free it.
    items = Resources({}, wanted.ranges, wanted.sets)
    is_holder = bool(items) and any(overlap(items, task.reusable) for task in tasks)
    return is_holder * len(size) + sum(
        min(1.0, sum(t.reusable.scalars.get(n, 0) for t in tasks) / size[n]) for n in lacking
    )
