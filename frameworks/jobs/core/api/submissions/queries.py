"""Filter and paginate the list of submissions."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from functools import cache, partial
from typing import Final

from frameworks.jobs.core.api import access
from frameworks.jobs.core.api.inputs import number_of, query_of
from frameworks.jobs.core.api.submissions.views import DeltaViewer, Viewer
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from mesos_py.config import fields
from mesos_py.errors import Forbidden, InvalidValue, Unavailable
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

MAX_NUMBER: Final = 10**12 - 1
# Limits the page size, because scheduling pauses while a page is built.
PAGE_RECORDS: Final = 12_000
# A submission counts towards the page size as one extra record per this many stored bytes.
_BYTES_PER_RECORD: Final = 1024
_EQUAL: Final = ("name", "job", "owner", "user", "role")
_KEYS: Final = (*_EQUAL, "number", "active", "since", "until", "records", "delta", "from", "after")


def may_view(caller: Caller, owner: str | None, user: str) -> bool:
    """Return whether the caller may see the submissions of an owner and a Unix user."""
    is_owner = owner is not None and owner == caller.principal
    is_own = is_owner and caller.may(Action.TEARDOWN_FRAMEWORKS, owner)
    return is_own or access.may_view(caller, user)


def out_of_scope(caller: Caller, target: str, scope: int) -> Forbidden:
    """Audit and return the error for a job credential that is used outside its own submission."""
    rule = f"a job's credential is valid only for submission {scope}; use the owner's identity"
    return caller.denied("job_credential", target, rule)


def listing(s: State, caller: Caller, query: Mapping[str, str], scope: int | None) -> Json:
    """Return a page of the submissions that match a query."""
    query = query_of(query, *_KEYS)
    if s.rewind.hold:
        # The registry may be out of date, so submissions may be missing. Fail the request, because
        # a workflow engine would conclude that the missing submissions have ended.
        raise Unavailable(s.rewind.hold)
    is_visible = cache(partial(may_view, caller))
    candidates = _candidates(s, caller, query, scope)
    found = [each for each in _matching(candidates, query) if is_visible(each.owner, each.user)]
    revision = f"{s.nonce}.{len(found)}.{max((each.stamp for each in found), default=0)}"
    start = fields.integer("from", number_of(query.get("from", "0")), 0, MAX_NUMBER)
    viewer = DeltaViewer(s) if _flag(query, "delta", default=False) else Viewer(s)
    rows, following = _page(viewer, found, start, has_records=_flag(query, "records", default=True))
    return {"revision": revision, "time": s.now.wall_s, "submissions": rows, "next": following}


def _candidates(
    s: State, caller: Caller, query: Mapping[str, str], scope: int | None
) -> Iterable[Submission]:
    if "number" not in query:
        if scope is not None:
            # The credential covers only one submission. Reject the request, because a filtered list
            # would suggest that the owner's other submissions have ended.
            raise out_of_scope(caller, "all submissions", scope)
        if query.get("active") == "true":
            return [s.ledger.all[number] for number in sorted(s.ledger.unfinished)]
        return s.ledger.all.values()
    found = {}
    for text in query["number"].split(","):
        each = s.ledger.containing(fields.integer("number", number_of(text), 1, MAX_NUMBER))
        if scope is not None and (each is None or each.number != scope):
            raise out_of_scope(caller, f"submission {text}", scope)
        if each is not None:
            found[each.number] = each
    return [found[number] for number in sorted(found)]


def _matching(found: Iterable[Submission], query: Mapping[str, str]) -> Iterable[Submission]:
    if "active" in query:
        is_active = _flag(query, "active", default=True)
        found = [each for each in found if (each.end_s is None) == is_active]
    if "since" in query:
        since_s = _time(query, "since")
        found = [each for each in found if each.end_s is None or each.end_s >= since_s]
    if "until" in query:
        until_s = _time(query, "until")
        found = [each for each in found if each.submit_s <= until_s]
    for key in query.keys() & _EQUAL:
        found = [each for each in found if getattr(each, key) == query[key]]
    return found


def _flag(query: Mapping[str, str], key: str, *, default: bool) -> bool:
    return fields.choice(key, query[key], "true", "false") == "true" if key in query else default


def _time(query: Mapping[str, str], key: str) -> float:
    try:
        value = float(query[key])
    except ValueError:
        value = math.nan
    if not math.isfinite(value):
        raise InvalidValue(key, query[key], "must be a time in Unix seconds")
    return value


def _page(
    viewer: Viewer, found: list[Submission], start: int, *, has_records: bool
) -> tuple[list[Json], int | None]:
    """Return one page of rows, beginning at number `start`, and the start of the next page."""
    room = PAGE_RECORDS
    rows: list[Json] = []
    for each in found:
        first = start - each.number if start > each.number else 0
        if first >= each.count:
            continue
        if room <= 0:
            return rows, each.number
        indices = range(first, min(each.count, first + room)) if has_records else None
        rows.append(viewer.submission(each, indices))
        if indices is not None and indices.stop < each.count:
            return rows, each.number + indices.stop
        room -= each.count - first + each.size // _BYTES_PER_RECORD
    return rows, None
