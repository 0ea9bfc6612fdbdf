"""The console's requests to the job scheduler."""

from __future__ import annotations

import re
from collections.abc import Mapping

from master.console.cache import Pacer
from master.console.paging import Json, Query
from mesos_py.errors import InvalidValue, Unavailable


def job_path(name: str) -> str:
    # Validate the name, because a suffix such as ":stop" would select a different route.
    if not re.fullmatch(r"[A-Za-z0-9._/@\\+-]+", name):
        raise InvalidValue("name", name, "is not a job name")
    return f"/jobs/{name}"


async def request(
    query: Query, method: str, path: str, parameters: Mapping[str, str], body: object = None
) -> Json:
    if query.jobs is None:
        raise Unavailable("this master has no job scheduler")
    reply: Json = await query.jobs.request(query.view.caller, method, path, parameters, body)
    return reply


async def read(query: Query, path: str, **parameters: str) -> Json:
    """Read from the jobs API without the empty parameters, and cache the reply for the caller."""
    given = {name: value for name, value in parameters.items() if value}

    async def fetch(pacer: Pacer) -> Json:
        return await pacer.wait(request(query, "GET", path, given))

    key = path, *given.items(), query.view.caller.principal, query.view.key
    return await query.cache.get(key, fetch)
