"""Submissions and their results, which remain after their jobs have been deleted."""

from __future__ import annotations

from operator import itemgetter
from typing import Final

from master.console.cache import Pacer
from master.console.paging import Json, Query, searchable
from mesos_py.errors import NotFound

RECENT_S: Final = 7 * 86400


async def submissions(query: Query) -> Json:
    """List the submissions of the last days, optionally filtered by `owner` and `active`."""
    filters = {name: value for name in ("owner", "active") if (value := query.text(name))}

    async def fetch(pacer: Pacer) -> list[Json]:
        wanted = filters | {
            "records": "false",
            "since": str(query.operator.now().wall_s - RECENT_S),
        }
        found: list[Json] = []
        start: int | None = 0
        while start is not None:
            reply = await _list(query, pacer, wanted | {"from": str(start)})
            found, start = found + reply["submissions"], reply["next"]
        return found

    found = await query.cache.get(query.key("offset", "limit", "q", "sort"), fetch)
    orders = {"number": lambda each: each["number"], "ended": lambda each: each.get("end_time", 0)}
    return await searchable(query, found, _text, orders, "-number").page(query, dict)


async def submission(query: Query) -> Json:
    """Describe one submission, with one page of its ended indices. Failed indices come first."""
    number = query.required("number")

    async def fetch(pacer: Pacer) -> Json:
        reply = await _list(query, pacer, {"number": number})
        if not reply["submissions"]:
            raise NotFound("submission", number)
        found: Json = reply["submissions"][0]
        # A grid lists every index, because nothing else shows its parameters.
        ended = [each for each in found["records"] if "end_time" in each or "grid" in found]
        return found | {"records": ended, "covered": len(found["records"])}

    found = await query.cache.get(query.key("offset", "limit"), fetch)
    orders = {"state": lambda each: (each["run_state"] != "failed", each["index"])}
    records = searchable(query, found["records"], itemgetter("run_state"), orders, "state")
    return found | {"records": await records.page(query, dict)}


async def _list(query: Query, pacer: Pacer, wanted: dict[str, str]) -> Json:
    # A request would start the job scheduler's process, which a cluster without jobs does not need.
    if query.jobs is None or not query.jobs.is_started:
        return {"submissions": [], "next": None}
    request = query.jobs.request(query.view.caller, "GET", "/submissions", wanted)
    reply: Json = await pacer.delegate(request)
    return reply


def _text(row: Json) -> str:
    words = row["name"], row["run_state"], row.get("owner", row["user"]), row.get("command", "")
    return f"#{row['number']} {' '.join(map(str, words))}"
