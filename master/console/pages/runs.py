"""The list of runs, and the page of one run. The job scheduler filters and pages both."""

from __future__ import annotations

from master.console import revisions
from master.console.cache import Pacer
from master.console.pages import job_api, run_tasks
from master.console.pages.names import agent_ref
from master.console.paging import MAX_DEPTH, PAGE_SIZE, Json, Query
from master.plans.reports import as_dict
from mesos_py.model.run_records import RECORD_PATH
from mesos_py.model.run_states import QUEUED
from mesos_py.v1.queue_pb2 import Entry


def _window(query: Query) -> dict[str, str]:
    offset, limit = query.window()
    return {"offset": str(offset), "limit": str(limit)}


async def runs(query: Query) -> Json:
    """List the runs and the named jobs, and the orphans: tasks that no stored job accounts for."""
    wanted, search = (
        query.choice("state", ("active", "ended", "attention", "named")),
        query.search(),
    )
    window = _window(query)
    # A request would start the job scheduler's process, which a cluster without jobs does not need.
    if query.jobs is None or not query.jobs.is_started:
        page: Json = {"rows": [], "total": 0, "offset": 0, "limit": PAGE_SIZE, "orphans": []}
    else:
        owner = query.text("owner")
        page = await job_api.read(
            query, "/jobs:runs", q=search, filter=wanted, owner=owner, **window
        )
    orphans = [
        each | {"agent": agent_ref(query.cluster, each["agent_id"])}
        for each in page["orphans"][:PAGE_SIZE]
    ]
    return page | {"depth": MAX_DEPTH, "orphans": orphans, "orphan_count": len(page["orphans"])}


async def run(query: Query) -> Json:
    """Describe a submission with one page of its indices, or with the one that `index` selects."""
    # A sweep can have more indices than other lists have rows.
    wanted = {name: query.text(name) for name in ("index", "state", "q", "offset")}
    query.search()
    found = await job_api.read(
        query, "/submissions/details", number=query.required("number"), **wanted
    )
    prefix = found["task_prefix"]
    if wanted["index"]:
        prefix += f"{found['records']['rows'][0]['index']}."
    is_queued = any(state in found["run_counts"] for state in QUEUED)
    return found | {
        "extension": extension(query, prefix, found["actions"]),
        "queued": await _queue_entry(query, found["number"]) if is_queued else None,
    }


def extension(query: Query, prefix: str, actions: list[str]) -> Json | None:
    """Return the parameters of the change that extends the tasks with an ID prefix."""
    if "extend" not in actions:
        return None
    return {"prefix": prefix, "revision": revisions.of_extensions(run_tasks.live(query, prefix))}


async def _queue_entry(query: Query, number: int) -> Json | None:
    """Return what `mesos-py queue` says about a run that waits, such as its expected start."""
    caller = query.view.caller

    async def compute(pacer: Pacer) -> dict[int, Entry]:
        queue = (await pacer.delegate(query.operator.queue.get(caller))).get_queue
        return {e.number: e for e in queue.entries if e.run_state in QUEUED}

    entries = await query.cache.get(("queued runs", caller.principal, query.view.key), compute)
    return as_dict(entries[number]) if number in entries else None


async def record(query: Query) -> Json:
    """Return what made a run, with the attempts of one index."""
    number, index = query.required("number"), query.text("index") or "0"
    return await job_api.read(query, RECORD_PATH, number=number, index=index)
