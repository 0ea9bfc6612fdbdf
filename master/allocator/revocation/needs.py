"""Frameworks' declared needs and their unmet portion.

Everything that a framework holds in a role counts towards its needs on any agent. Tasks are not
linked to individual needs, so holdings are matched to needs in order, mandatory ones first.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from master.allocator.revocation.quantities import (
    Quantities,
    add,
    count_fitting,
    covers,
    repeated,
    subtract,
    whole,
)
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView, FrameworkRow, Need
from mesos_py.constraints import ANYWHERE, Where
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


class Bundle(NamedTuple):
    """One unit of a need: resources on one agent, and where and how it can start.

    Attributes:
        agent_id: The required agent, or "" for any that `where` allows.
        gang: A name that is unique within the framework's role if all unmet units must start
            together, otherwise "".
        per_agent: The most units of a gang on one agent, or 0 for no limit.
        max_task_s: The time limit of the task, if it has one.
    """

    resources: Resources
    agent_id: str = ""
    where: Where = ANYWHERE
    gang: str = ""
    per_agent: int = 0
    max_task_s: float | None = None

    def allows(self, agent: AgentRow) -> bool:
        """Return whether the need's own placement allows the agent."""
        if self.agent_id and self.agent_id != agent.agent_id:
            return False
        return self.where is ANYWHERE or self.where.allows(agent.agent_id, agent.host)


Unmet: TypeAlias = Mapping[Bundle, int]


@dataclass(slots=True)
class Demand:
    """A framework's needs in one role: counts in matching order, by bundle, and scalar totals."""

    parts: list[tuple[Bundle, int]] = field(default_factory=list)
    bundles: dict[Bundle, int] = field(default_factory=dict)
    total: dict[str, int] = field(default_factory=dict)
    # The last results with and without offers; holdings rarely change between cycles.
    _last: list[tuple[Quantities, Mapping[Bundle, int]]] = field(
        default_factory=list, compare=False
    )

    def lacking(self, held: Quantities) -> Mapping[Bundle, int]:
        """Return the counts of bundles that `held` does not cover."""
        for known, found in self._last:
            if known == held:
                return found
        self._last = [(dict(held), self._find_unmet(dict(held))), *self._last[:1]]
        return self._last[0][1]

    def _find_unmet(self, pool: dict[str, int]) -> dict[Bundle, int]:
        found: dict[Bundle, int] = {}
        for bundle, count in self.parts:
            scalars = bundle.resources.scalars
            covered = 0
            if covers(pool, scalars):
                covered = min(count, *(pool[name] // milli for name, milli in scalars.items()))
                add(pool, scalars, -covered)
            if covered < count:
                found[bundle] = found.get(bundle, 0) + count - covered
        return found


@dataclass(slots=True)
class UnmetNeeds:
    """Unmet bundles that a framework is offered ahead of others.

    `maximum` caps each resource so that the framework stays within its guarantee.
    """

    bundles: list[Bundle]
    maximum: dict[str, int]
    # Set when the shortfall has grown since the framework last declined.
    ignore_filters: bool = False

    def of(self, agent: AgentRow, free: Resources) -> Resources:
        """Return the part of `free` to offer for these needs, or EMPTY if no bundle fits.

        Resources that the needs do not mention are included, as in any offer.
        """
        scalars = whole({n: min(m, self.maximum.get(n, m)) for n, m in free.scalars.items()})
        part = Resources(scalars, free.ranges, free.sets) if scalars else EMPTY
        fits = any(part.contains(one.resources) and one.allows(agent) for one in self.bundles)
        return part if fits else EMPTY

    def take(self, resources: Resources) -> bool:
        """Deduct the whole bundles in a grant, and return whether another may be granted."""
        plain = resources.plain
        sizes = (one.resources for one in self.bundles if plain.contains(one.resources))
        # Spare memory beside a task must not use up what the next agent could be offered.
        size = next(sizes, EMPTY)
        granted = repeated(size, count_fitting(plain, size)).scalars if size else {}
        for name in self.maximum:
            self.maximum[name] = max(0, self.maximum[name] - granted.get(name, 0))
        return any(covers(self.maximum, one.resources.scalars) for one in self.bundles)


def allocated(view: ClusterView, contender: Contender) -> Quantities:
    """Return what a framework holds in a role without its offers, which may be of no use to it."""
    held = view.held(contender.framework_id, contender.role)
    on_offer = offered(view, contender.framework_id, contender.role)
    return subtract(held, on_offer) if on_offer else held


def offered(view: ClusterView, framework_id: str, role: str) -> Quantities:
    """Return what is on offer to a framework in a role."""
    # Views written for earlier releases lack this method.
    return view.offered_to(framework_id, role) if hasattr(view, "offered_to") else {}


def running_members(
    view: ClusterView, contender: Contender, demand: Demand | None, bundle: Bundle, agent_id: str
) -> int:
    """Count the tasks on an agent that belong to a partly running gang with `per_agent`."""
    if not bundle.per_agent or demand is None:
        return 0
    started = demand.bundles[bundle] - demand.lacking(allocated(view, contender)).get(bundle, 0)
    same = (
        (each.framework_id, each.role) == (contender.framework_id, contender.role)
        and each.resources.scalars == bundle.resources.scalars
        for each in view.tenants(agent_id)
    )
    return started and min(started, sum(same))


def demands(row: FrameworkRow) -> dict[str, Demand]:
    """Group a framework's needs by role, ignoring needs without scalar resources."""
    found: dict[str, Demand] = {}
    for need in _mandatory_first(row.needs):
        if need.role in row.roles and need.count > 0 and need.resources.scalars:
            demand = found.setdefault(need.role, Demand())
            bundle = bundle_of(need)
            while bundle.gang and bundle in demand.bundles:
                bundle = bundle._replace(gang=f"{bundle.gang}'")
            demand.parts.append((bundle, need.count))
            demand.bundles[bundle] = demand.bundles.get(bundle, 0) + need.count
            add(demand.total, need.resources.scalars, need.count)
    return found


def bundle_of(need: Need) -> Bundle:
    """Return one unit of a need."""
    gang = (need.name or "gang") if need.gang else ""
    return Bundle(need.resources, need.agent_id, need.where, gang, need.per_agent, need.max_task_s)


def _mandatory_first(needs: Iterable[Need]) -> list[Need]:
    return sorted(needs, key=lambda need: not need.mandatory)
