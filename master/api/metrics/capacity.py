"""Metrics of the cluster's capacity and of the demand that waits for it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from master.allocator.needs import allocated, unmet
from master.api.metrics.catalog import family
from master.core.roles.needs import need_of
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.allocation import Need
from mesos_py.resources.vector import MILLI


def capacity_families(c: Cluster) -> list[Metric]:
    """Collect the totals of each scalar resource, combining reserved and unreserved amounts."""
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
    """Collect metrics of the tasks that frameworks have declared but that lack resources."""
    tasks, amounts = Counter[str](), Counter[tuple[str, str]]()
    for framework in c.frameworks.values():
        for need, count in _waiting(c, framework):
            tasks[need.role] += count
            for name, milli in need.resources.scalars.items() if count else ():
                amounts[need.role, name] += count * milli
    return [
        family("role_waiting", [(key, amounts[key] / MILLI) for key in sorted(amounts)]),
        family("role_waiting_tasks", [((role,), tasks[role]) for role in sorted(tasks)]),
    ]


def _waiting(c: Cluster, framework: Framework) -> Iterator[tuple[Need, int]]:
    """Yield each resource request of a framework, with its number of waiting tasks."""
    needs, pending = defaultdict[str, list[Need]](list), defaultdict[str, list[Need]](list)
    for request in framework.requests:
        need = need_of(request, request.role or next(iter(framework.roles), ""))
        if need.role in framework.roles and need.resources.scalars:
            (pending if request.waiting else needs)[need.role].append(need)
    for role in needs.keys() | pending.keys():
        # Offers do not count as allocated, because the waiting task may not fit into them.
        counts = unmet(needs[role], allocated(c.ledger, framework.framework_id, role))
        # A framework may report the same tasks both as total demand and as `waiting` requests. Use
        # the larger count instead of the sum.
        if sum(counts) >= sum(need.count for need in pending[role]):
            yield from zip(needs[role], counts, strict=True)
        else:
            yield from ((need, need.count) for need in pending[role])
