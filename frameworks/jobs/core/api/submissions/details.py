"""One submission with one page of its indices and the actions that apply, for its page."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from frameworks.jobs.core.api import available, runs, views, waits
from frameworks.jobs.core.api.inputs import number_of, query_of
from frameworks.jobs.core.api.submissions import queries
from frameworks.jobs.core.api.submissions.views import Viewer
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.spec.grid import parameters_of
from frameworks.jobs.core.state.records import task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from frameworks.jobs.core.submissions.progress import Progress
from mesos_py.config import fields
from mesos_py.errors import NotFound
from mesos_py.security.caller import Caller


def details(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Describe a submission. `index` selects one index, and `state` and `q` filter the indices."""
    query = query_of(query, "number", "index", "state", "q", "offset", "limit")

    def integer(key: str, default: str, low: int, high: int) -> int:
        return fields.integer(key, number_of(query.get(key, default)), low, high)

    number = integer("number", "", 1, queries.MAX_NUMBER)
    submission = s.ledger.all.get(number)
    if submission is None or not queries.may_view(caller, submission.owner, submission.user):
        raise NotFound("submission", str(number))
    index = integer("index", "", 0, submission.count - 1) if "index" in query else None
    # A single index is always listed, whatever the filters and the offset.
    only = 0 if submission.count == 1 else index
    offset = integer("offset", "0", 0, queries.MAX_NUMBER) if only is None else 0
    limit = integer("limit", "50", 1, runs.MAX_ROWS)
    progress = Progress(s, submission)
    found = _matching(progress, query) if only is None else [only]
    viewer = Viewer(s)
    view = viewer.submission(submission, None)
    rows = viewer.records(progress, found[offset : offset + limit])
    for row in rows:
        if (attempt := progress.live.get(row["index"])) is not None:
            row["limit_time"] = views.limit_time(attempt)
    started = progress.live.keys() | submission.results.keys()
    return view | {
        "records": {"rows": rows, "total": len(found), "offset": offset, "limit": limit},
        "task_prefix": f"{task_prefix_of(submission.job, submission.job_id)}{RUN}.",
        "has_started": bool(started) if index is None else index in started,
        "waits": waits.describe(s, progress.job) if progress.job else [],
        "actions": available.of_submission(s, caller, progress, index),
    }


def _matching(progress: Progress, query: Mapping[str, str]) -> Sequence[int]:
    submission = progress.submission
    found: Sequence[int] = range(submission.count)
    if state := query.get("state"):
        found = [index for index in found if progress.state_of(index) == state]
    if words := set(query.get("q", "").split()):
        # Match whole words, so that `lr=0.1` does not select `lr=0.15`.
        found = [index for index in found if words <= _words(progress, index)]
    return found


def _words(progress: Progress, index: int) -> set[str]:
    submission = progress.submission
    parameters = parameters_of(submission.grid, index) if submission.grid else {}
    pairs = " ".join(f"{name}={value}" for name, value in parameters.items())
    return {str(index), f"{submission.number}_{index}", *pairs.split()}
