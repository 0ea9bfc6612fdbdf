"""Route the requests of dialogs, and answer a repeated request with its first reply."""

from __future__ import annotations

import asyncio
from typing import Final

from master.console.changes import agents, form, jobs, roles, tasks
from master.console.paging import Json, Query
from master.console.wording import sentence
from mesos_py.errors import InvalidValue

CHANGES: Final[dict[str, form.Change]] = {
    "job": jobs.job,
    "run": jobs.run,
    "extend": tasks.extend,
    "kill": tasks.kill,
    "teardown": tasks.teardown,
    "drain": agents.drain,
    "deactivate": agents.deactivate,
    "reactivate": agents.reactivate,
    "gone": agents.gone,
    "end-maintenance": agents.end_maintenance,
    "withhold-device": agents.withhold_device,
    "return-device": agents.return_device,
    "set-policy": roles.set_policy,
}
MAX_REPLIES: Final = 1000
_MAX_ID_CHARS: Final = 64
_REPEATED: Final = "this request has already been carried out, and is not repeated"


class Changes:
    """The handler of all changes.

    If a reply is lost, the dialog sends its request again with the same `request_id`, and gets the
    first reply. The replies are kept only in memory. After a restart, the change is still not
    repeated: the job scheduler stores the IDs of its requests, and every other change carries a
    revision that the first request has made out of date.
    """

    def __init__(self) -> None:
        self._replies: dict[tuple[str | None, str], asyncio.Task[list[str]]] = {}

    async def handle(self, query: Query, body: bytes) -> Json:
        """Make the change that the parameter `change` names, or with `dry_run`, describe it."""
        make = CHANGES[query.choice("change", CHANGES) or query.required("change")]
        given, request_id = form.read(query, body), query.text("request_id")
        if len(request_id) > _MAX_ID_CHARS:
            raise InvalidValue("request_id", request_id, "is too long")
        if (
            first := self._replies.get(key := (query.view.caller.principal, request_id))
        ) is not None:
            lines = [_REPEATED, *await asyncio.shield(first)]
        elif given.is_dry:
            lines = await make(given)
        else:
            query.required("request_id")
            # The change runs as a task of its own, so that it outlasts a broken connection.
            task = self._replies[key] = asyncio.create_task(self._make(make, given, key))
            if len(self._replies) > MAX_REPLIES:
                del self._replies[next(iter(self._replies))]
            lines = await asyncio.shield(task)
        return {"lines": [sentence(line) for line in lines]}

    async def _make(
        self, make: form.Change, given: form.Form, key: tuple[str | None, str]
    ) -> list[str]:
        try:
            return await make(given)
        except BaseException:
            self._replies.pop(key, None)
            raise
        finally:
            # Clear after a refusal too, because it may come from a stale cached revision.
            given.query.cache.clear()
