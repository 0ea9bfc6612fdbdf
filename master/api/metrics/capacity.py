"""Metrics of the cluster's capacity and of the demand that waits for it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from master.allocator.revocation.needs import Demand, Unmet, bundle_of
from master.api.metrics.catalog import family
from master.core.roles.needs import need_of
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.resources.vector import MILLI


def capacity_families(c: Cluster) -> list[Metric]:
    """Collect the totals of scalar resources. Reservations count under the plain name."""
    total, held = Counter(c.ledger.cluster_total()), Counter(c.ledger.held_in_total())
    offered, unavailable = Counter[str](), Counter[str]()
    for offer in c.offers.values():
        offered.update(offer.resources.plain.scalars)
    for agent in c.agents.values():
        if agent.devices:
            withheld = c.ledger.withheld(agent.agent_id).plain.scalars
            total.update(withheld)
            unavailable.update(withheld)
        if agent.why_inactive:
            unavailable.update(c.ledger.free(agent.agent_id).plain.scalars)
    states = {
        "allocated": held - offered,
        "offered": offered,
        "free": total - held - unavailable,
        "unavailable": unavailable,
    }
    names = sorted({"cpus", "mem", *total})
    parts = [((name, state), states[state][name] / MILLI) for name in names for state in states]
    return [
        family("capacity", [((name,), total[name] / MILLI) for name in names]),
        family("resources", parts),
    ]


def demand_families(c: Cluster) -> list[Metric]:
    """Collect the work that frameworks have reported and that has no allocation."""
    tasks, amounts = Counter[str](), Counter[tuple[str, str]]()
    for framework in c.frameworks.values():
        for role, unmet in _waiting(c, framework):
            tasks[role] += sum(unmet.values())
            for bundle, count in unmet.items():
                for name, milli in bundle.resources.scalars.items():
                    amounts[role, name] += count * milli
    return [
        family("role_waiting", [(key, amounts[key] / MILLI) for key in sorted(amounts)]),
        family("role_waiting_tasks", [((role,), tasks[role]) for role in sorted(tasks)]),
    ]


def _waiting(c: Cluster, framework: Framework) -> Iterator[tuple[str, Unmet]]:
    needs, pending = defaultdict[str, Demand](Demand), defaultdict[str, Demand](Demand)
    for request in framework.requests:
        need = need_of(request, request.role or next(iter(framework.roles), ""))
        if need.role in framework.roles and need.resources.scalars:
            demand = (pending if request.waiting else needs)[need.role]
            demand.parts.append((bundle_of(need), need.count))
    for role in needs.keys() | pending.keys():
        # An offer does not end a wait, because the task may not fit into it.
        allocated = Counter(c.ledger.held(framework.framework_id, role))
        allocated.subtract(c.ledger.offered_to(framework.framework_id, role))
        # A framework may describe the same work in both ways.
        reports = needs[role].lacking(allocated), pending[role].lacking({})
        yield role, max(reports, key=lambda unmet: sum(unmet.values()))
