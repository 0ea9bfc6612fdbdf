"""The answers of EXPLAIN, cached because each one simulates an allocation cycle."""

from __future__ import annotations

from functools import partial
from typing import Final

from master.console.cache import Pacer
from master.console.paging import Json, Query
from master.console.wording import sentence
from mesos_py.errors import NotFound
from mesos_py.v1 import operator_pb2 as op

# With up to this many agents and frameworks, a list page waits until EXPLAIN has run for every row.
SMALL_CLUSTER: Final = 100


async def _compute(query: Query, framework_id: str, role: str, _: Pacer) -> Json:
    call = op.Call(type=op.Call.EXPLAIN)
    call.explain.framework_id.value, call.explain.role = framework_id, role
    answer = (await query.operator.answer(call, query.view.caller)).explain
    entry = answer.roles[0] if role else answer.frameworks[0]
    refusals = [each for framework in answer.frameworks for each in framework.refusals]
    refusals.sort(key=lambda each: -each.last_time)
    return {
        "findings": list(map(sentence, entry.findings)),
        "refusals": [
            {"code": r.code, "message": r.message, "count": r.count, "time": r.last_time}
            for r in refusals[:20]
        ],
        "time": query.operator.now().wall_s,
    }


async def explain(query: Query) -> Json:
    """Explain a `role` or a `framework`."""
    role = query.text("role")
    framework_id = "" if role else query.required("framework")
    key = "explain", framework_id, role, query.view.key
    return await query.cache.get(key, partial(_compute, query, framework_id, role))


async def first_findings(query: Query, framework_id: str) -> list[str]:
    """Return the main findings about a framework, or none while they are being computed."""
    key = "explain", framework_id, "", query.view.key
    is_small = max(len(query.cluster.agents), len(query.cluster.frameworks)) <= SMALL_CLUSTER
    get = query.cache.get if is_small else query.cache.get_later
    try:
        found = await get(key, partial(_compute, query, framework_id, ""))
    except NotFound:
        return []
    return [] if found is None else list(found["findings"][:3])
