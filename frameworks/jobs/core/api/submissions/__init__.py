"""The routes under /jobs/v1/submissions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from frameworks.jobs.core.api.inputs import query_of
from frameworks.jobs.core.api.submissions import (
    actions,
    details,
    following,
    queries,
    recording,
    repeating,
    submitting,
)
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.state.state import State
from mesos_py.errors import NotFound
from mesos_py.model.run_records import RECORD_PATH
from mesos_py.security.caller import Caller


def _limits(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    return submitting.time_limits(s, caller, query_of(query, "role").get("role", "*"))


# The listing is routed separately, because it is the only read that a job's credential may make.
_READS: Final = {
    "/submissions/details": details.details,
    "/submissions/limits": _limits,
    "/submissions/tasks": following.changes,
    RECORD_PATH: recording.record,
}
READ_PATHS: Final = ("/submissions", *_READS)


def handle(
    scheduler: JobScheduler,
    caller: Caller,
    method: str,
    path: str,
    query: Mapping[str, str],
    body: object,
    scope: int | None,
) -> Json:
    """Handle a request. If `scope` is set, allow access only to the submission with that number."""
    s = scheduler.state
    number, _, action = path.removeprefix("/submissions/").partition(":")
    if (method, path) == ("GET", "/submissions"):
        return queries.listing(s, caller, query, scope)
    is_action = method == "POST" and path.startswith("/submissions/") and action in actions.ALL
    if scope is not None and not (
        is_action and action in actions.FOR_TASKS and number == str(scope)
    ):
        raise queries.out_of_scope(caller, f"{method} {path}", scope)
    if is_action:
        query_of(query)
        return actions.handle(s, caller, number, action, body)
    if method == "POST" and path in ("/submissions:cancel", "/submissions:signal"):
        query_of(query)
        return actions.handle_many(s, caller, action, body)
    if method == "POST" and path.startswith("/submissions/") and action == "rerun":
        query_of(query)
        return repeating.rerun(scheduler, caller, number, body)
    if (method, path) == ("POST", "/submissions"):
        query_of(query)
        return submitting.submit(scheduler, caller, body)
    if method == "GET" and path in _READS:
        return _READS[path](s, caller, query)
    raise NotFound("route", f"{method} /jobs/v1{path}")
