"""The home page. All its data comes from GET_QUEUE, which decides what the caller may see."""

from __future__ import annotations

from collections import Counter
from typing import Final

from master.console.cache import Pacer
from master.console.pages import outages
from master.console.paging import PAGE_SIZE, Json, Query
from master.plans.reports import as_dict
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.run_states import QUEUED
from mesos_py.v1.queue_pb2 import Entry, Gpu

HOSTS_PER_PAGE: Final = 32


async def home(query: Query) -> Json:
    """Return one page of the hosts with GPUs, the caller's work, other work and the queue."""
    caller, (offset, _) = query.view.caller, query.window()
    # If jobs need no login, work belongs to no principal, and all of it counts as the caller's.
    me = caller.principal if query.cluster.options.authenticate_jobs else None

    async def compute(pacer: Pacer) -> Json:
        queue = (await pacer.delegate(query.operator.queue.get(caller))).get_queue
        hosts: dict[str, list[Gpu]] = {}
        for gpu in queue.gpus:
            hosts.setdefault(gpu.agent_id, []).append(gpu)
            await pacer.step()
        rows = [
            {"id": key, "name": agent_name(gpus[0].host), "gpus": await _rows(gpus, pacer)}
            for key, gpus in list(hosts.items())[offset : offset + HOSTS_PER_PAGE]
        ]
        lists: dict[str, list[Entry]] = {"mine": [], "others": [], "waiting": []}
        for entry in queue.entries:
            if is_mine := me in (None, entry.user):
                lists["mine"].append(entry)
            if entry.run_state in QUEUED:
                lists["waiting"].append(entry)
            elif not is_mine:
                lists["others"].append(entry)
            await pacer.step()
        return {
            "me": me,
            "free": dict(queue.free),
            "total": dict(queue.total),
            "restricted": queue.restricted,
            "gaps": list(queue.gaps),
            "outages": outages.of_queue(query, queue),
            "gpu_states": Counter(each.state for each in queue.gpus),
            "unlisted_gpus": queue.unlisted_gpus,
            "hosts": {"rows": rows, "total": len(hosts), "offset": offset, "limit": HOSTS_PER_PAGE},
        } | {
            name: {"rows": await _rows(entries[:PAGE_SIZE], pacer), "total": len(entries)}
            for name, entries in lists.items()
        }

    return await query.cache.get(("home", offset, caller.principal, query.view.key), compute)


async def _rows(messages: list[Gpu] | list[Entry], pacer: Pacer) -> list[Json]:
    rows = []
    for each in messages:
        rows.append(as_dict(each))
        await pacer.step()
    return rows
