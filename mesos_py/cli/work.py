"""Ask the master what a command-line argument names.

The rules are in "Naming work" of docs/reference/jobs/submissions.md. `instances` selects the tasks
of the work. The functions raise MesosPyError.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from mesos_py.base.human_units import listed
from mesos_py.errors import Conflict, NotFound
from mesos_py.model.work_names import RESOLVE_PATH, Kind, Resolution, Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

# Sends a method, a path and a query to the jobs API, and returns the decoded reply.
type Request = Callable[[str, str, Mapping[str, str]], Any]


def resolve(send: Request, text: str, *, live: bool = False, kind: Kind = "any") -> Resolution:
    """Return all that `text` names, and say on stderr if the name has further submissions.

    With `live`, a name means only the runs that have not ended, if there are any.
    """
    if not text:
        return Resolution()
    query = {"name": text, "user": own_user(), "prefer": "active" if live else "latest"}
    found = Resolution.from_json(send("GET", RESOLVE_PATH, query | {"kind": kind}))
    if found.left_out:
        latest, count = found.works[-1], found.left_out
        meant = f"the job {latest.job}" if latest.match == "job" else _numbers(found.works)
        which = "other" if latest.match == "job" else "earlier"
        click.echo(
            f"mesos-py: note: {text!r} means {meant}, and leaves out {count} {which} "
            f"submission{'s' * (count > 1)} of that name; see `mesos-py job submissions`",
            err=True,
        )
    return found


def only(works: Sequence[Work], text: str) -> Work:
    """Return the one run that a command needs. Raises Conflict if `text` names several."""
    if len(works) > 1:
        raise Conflict(f"{text!r} names {_numbers(works)}; choose one by its number")
    return works[0]


def _numbers(works: Sequence[Work]) -> str:
    noun = "submission" if len(works) == 1 else f"{len(works)} overlapping submissions:"
    return f"{noun} {listed([str(each.number) for each in works])}"


def not_found(kind: str, text: str, found: Resolution, reason: str) -> NotFound:
    """Return the error for a name that means nothing, with `reason` unless others use the name."""
    if found.namesakes:
        reason = (
            "you have no work of this name; for another user's, give its number, a task ID or "
            + " or ".join(found.namesakes)
        )
    return NotFound(kind, text, reason)


def request(client: OperatorClient, method: str, path: str, query: Mapping[str, str]) -> Any:
    """Call the jobs API, and return the decoded reply."""
    from mesos_py.model.job_requests import content_of, make_request

    return content_of(client.call_jobs(make_request(method, path, query)))


def own_user() -> str:
    """Return the Unix user whose work is the caller's own, if the work has no owner."""
    from mesos_py.security.defaults import default_user

    try:
        return default_user()
    except KeyError, OSError, ImportError:
        return "nobody"
