"""The framework list, one framework, and the frameworks that wait for resources."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from master.allocator.quantities import dominant
from master.console import permissions, revisions, wording
from master.console.cache import Pacer
from master.console.pages.explanations import first_findings
from master.console.pages.names import amounts, find_framework
from master.console.paging import Json, Query, searchable
from master.core import explain
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.errors import NotFound
from mesos_py.resources import Resources

MAX_WAITING: Final = 10
MAX_NEEDS: Final = 50


def _held(c: Cluster, framework: Framework) -> Counter[str]:
    found: Counter[str] = Counter()
    for role in framework.roles:
        found.update(c.ledger.held(framework.framework_id, role))
    return found


def _state(c: Cluster, framework: Framework) -> str:
    if framework.framework_id not in c.frameworks:
        return "completed"
    return "connected" if framework.connected else "disconnected"


async def _row(query: Query, framework: Framework) -> Json:
    c, held = query.cluster, _held(query.cluster, framework)
    is_waiting = explain.is_waiting(c, framework, query.operator.now())
    return {
        "id": framework.framework_id,
        "name": framework.info.name or framework.framework_id,
        "state": _state(c, framework),
        "roles": list(framework.roles),
        "user": framework.info.user,
        "tasks": len(framework.tasks),
        "held": amounts(held),
        "share": dominant(held, c.ledger.cluster_total()),
        "registered": framework.registered.wall_s,
        "waiting": await first_findings(query, framework.framework_id) if is_waiting else None,
    }


async def frameworks(query: Query) -> Json:
    """List the active, the completed or all frameworks."""
    c, state = query.cluster, query.choice("state", ("active", "completed", "all"), "active")
    records = [] if state == "completed" else list(c.frameworks.values())
    records += () if state == "active" else c.completed_frameworks.values()
    orders: dict[str, Callable[[Framework], Any]] = {
        "name": lambda each: each.info.name.lower(),
        "state": lambda each: _state(c, each),
        "tasks": lambda each: len(each.tasks),
        "share": lambda each: dominant(_held(c, each), c.ledger.cluster_total()),
        "registered": lambda each: each.registered.wall_s,
    }

    def text(each: Framework) -> str:
        return " ".join((each.info.name, each.framework_id, each.info.user, *each.roles))

    if role := query.text("role"):
        records = [each for each in records if role in each.roles]
    listing = searchable(query, query.view.frameworks(records), text, orders, "-registered")
    found, page = await listing.records(query)
    pacer, rows = Pacer(), []
    for each in found:
        rows.append(await _row(query, each))
        await pacer.step()
    return {**page, "rows": rows}


async def framework(query: Query) -> Json:
    """Describe one framework."""
    c, framework_id = query.cluster, query.required("id")
    found = find_framework(c, framework_id)
    if found is None or not query.view.framework(found.info):
        raise NotFound("framework", framework_id)
    may_control = permissions.may_control(query.view.caller, found.info.principal)
    return await _row(query, found) | {
        "revision": revisions.of_framework(found),
        "actions": ["teardown"] * (may_control and framework_id in c.frameworks),
        "principal": found.info.principal,
        "hostname": found.info.hostname,
        "webui_url": found.info.webui_url,
        "suppressed": sorted(found.suppressed),
        "offers": len(found.offers),
        "offers_sent": found.offers_sent,
        "guaranteed": amounts(found.guaranteed),
        "labels": [[each.key, each.value] for each in found.info.labels.labels],
        "needs": [
            {
                "name": each.name,
                "count": each.count or 1,
                "resources": wording.resources_text(
                    Resources.from_proto("resources", each.resources)
                ),
            }
            for each in found.requests[:MAX_NEEDS]
        ],
        "more_needs": max(0, len(found.requests) - MAX_NEEDS),
    }


async def waiting(query: Query) -> Json:
    """List the frameworks that have waited longest for resources, with the reasons."""
    c = query.cluster

    async def select(pacer: Pacer) -> list[Framework]:
        found, now = [], query.operator.now()
        for each in query.view.frameworks(c.frameworks.values()):
            if explain.is_waiting(c, each, now):
                found.append(each)
            await pacer.step()
        return sorted(found, key=lambda each: each.last_offer_wall_s or each.registered.wall_s)

    found = await query.cache.get(query.key(), select)
    rows = [await _row(query, each) for each in found[:MAX_WAITING]]
    return {"total": len(found), "rows": [each for each in rows if each["waiting"] is not None]}
