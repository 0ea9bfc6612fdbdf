"""Ask the job scheduler which work a command-line argument names.

The rules are in "Naming work" of docs/reference/jobs/submissions.md. `instances` selects a task of
the work. The functions raise MesosPyError.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound, UnsupportedProtocol
from mesos_py.model.work_names import NUMBER, RESOLVE_PATH, Work, index_in

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

# Sends a method, a path and a query to the jobs API, and returns the decoded reply.
Request: TypeAlias = Callable[[str, str, Mapping[str, str]], Any]


def resolve(send: Request, text: str, *, live: bool = False, kind: str = "any") -> Work | None:
    """Return the work that `text` names, or None.

    With `live`, prefer a submission that has not ended. `kind="submission"` ignores other jobs.
    """
    query = {"name": text, "user": own_user(), "prefer": "active" if live else "latest"}
    try:
        found = send("GET", RESOLVE_PATH, query | {"kind": kind})["work"]
    except InvalidValue as error:
        if error.reason != "this route takes no parameters":
            raise
        return _resolve_on_old_master(send, text)
    return None if found is None else Work._make(found[key] for key in Work._fields)


def _resolve_on_old_master(send: Request, text: str) -> Work | None:
    """Look up a job's name or a number, which is all that masters before 0.5.0 can resolve."""
    with contextlib.suppress(NotFound, InvalidValue):
        # Job names have no colon, and the jobs API would read "NAME:x" as an action.
        if ":" not in text:
            job = send("GET", f"/jobs/{text}", {"limit": "0"})
            number = job.get("submission")
            return Work("job", text, number, None, job["instances"], job["task_prefix"])
    if match := NUMBER.fullmatch(text):
        rows = []
        with contextlib.suppress(NotFound, InvalidValue):
            query = {"number": match[1], "records": "false"}
            rows = send("GET", "/submissions", query)["submissions"]
        for row in rows:
            only = index_in(text, row["number"], row["count"], "NAME")
            return Work("number", None, row["number"], only)
    return None


def resolve_if_available(client: OperatorClient, text: str, *, live: bool) -> Work | None:
    """Resolve `text`, or return None if the master offers the caller no jobs API."""
    try:
        return resolve(partial(request, client), text, live=live)
    except (Conflict, Forbidden, UnsupportedProtocol):
        return None


def request(client: OperatorClient, method: str, path: str, query: Mapping[str, str]) -> Any:
    """Call the jobs API, and return the decoded reply."""
    from mesos_py.model.job_requests import content_of, make_request

    return content_of(client.call_jobs(make_request(method, path, query)))


def require_certain(work: Work, text: str) -> None:
    """Raise Conflict unless `text` names the work clearly enough to change the work."""
    if work.is_guess:
        raise Conflict(
            f"you have no submission named {text!r}; "
            f"to select another user's, use its number, {work.number}"
        )
    if work.hides:
        raise Conflict(
            f"{text!r} names your submission {work.number} and another user's work; "
            f"use {work.number} or {work.hides}"
        )


def own_user() -> str:
    """Return the Unix user whose work is the caller's own, if the work has no owner."""
    from mesos_py.security.defaults import default_user

    try:
        return default_user()
    except (KeyError, OSError, ImportError):
        return "nobody"
