"""Ask the job scheduler which work a command-line argument names.

The rules are in "Naming work" of docs/reference/jobs/submissions.md. `instances` selects a task of
the work. The functions raise MesosPyError.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from mesos_py.errors import Conflict, Forbidden
from mesos_py.model.work_names import RESOLVE_PATH, Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

# Sends a method, a path and a query to the jobs API, and returns the decoded reply.
type Request = Callable[[str, str, Mapping[str, str]], Any]


def resolve(send: Request, text: str, *, live: bool = False, kind: str = "any") -> Work | None:
    """Return the work that `text` names, or None.

    With `live`, prefer a submission that has not ended. `kind="submission"` ignores other jobs.
    """
    query = {"name": text, "user": own_user(), "prefer": "active" if live else "latest"}
    found = send("GET", RESOLVE_PATH, query | {"kind": kind})["work"]
    return None if found is None else Work._make(found[key] for key in Work._fields)


def resolve_if_available(client: OperatorClient, text: str, *, live: bool) -> Work | None:
    """Resolve `text`, or return None if the master offers the caller no jobs API."""
    try:
        return resolve(partial(request, client), text, live=live)
    except Conflict, Forbidden:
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
    except KeyError, OSError, ImportError:
        return "nobody"
