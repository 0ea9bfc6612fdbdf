"""Send a console dialog's requests to a `Scene`, without HTTP."""

import json

from master.api.operator.visibility import Visibility
from master.console.changes.table import Changes
from master.console.paging import Query
from mesos_py.security.caller import UNRESTRICTED


async def send(scene, change, params, *, dry=False, caller=UNRESTRICTED, **fields):
    """Return the lines of the reply."""
    given = {"change": change, "request_id": "r", **params} | ({"dry_run": "true"} if dry else {})
    query = Query("change", given, scene.service, Visibility(caller), scene.cache)
    return (await Changes().handle(query, json.dumps(fields).encode()))["lines"]
