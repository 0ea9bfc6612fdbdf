"""The one list of work: every submission, and every job that is more than a submission."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Final

from frameworks.jobs.core.api import listing, views, waits
from frameworks.jobs.core.api.inputs import number_of, query_of
from frameworks.jobs.core.api.submissions import queries
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from frameworks.jobs.core.submissions.progress import Progress
from mesos_py.config import fields
from mesos_py.model.run_states import RunState
from mesos_py.model.work_names import NUMBER
from mesos_py.security.caller import Caller

MAX_ROWS: Final = 200
_FILTERS: Final = ("all", "active", "ended", "attention", "named")
_TROUBLED_UPDATES: Final = ("awaiting_promotion", "rolling_back", "rolled_back", "failed", "halted")

type _Work = Submission | Job


def page(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Return one page of the work that matches: first unfinished work, then the latest to end."""
    query = query_of(query, "q", "filter", "owner", "offset", "limit")
    offset = fields.integer("offset", number_of(query.get("offset", "0")), 0, queries.MAX_NUMBER)
    limit = fields.integer("limit", number_of(query.get("limit", "50")), 1, MAX_ROWS)
    wanted = fields.choice("filter", query.get("filter", "all"), *_FILTERS)
    may_view, search = cache(partial(queries.may_view, caller)), query.get("q", "").strip().lower()
    summary = cache(partial(views.summary, s))
    found: list[_Work] = [e for e in s.ledger.all.values() if may_view(e.owner, e.user)]
    named = (job for job in s.jobs.values() if not job.is_as_submitted)
    found += [job for job in named if may_view(job.current.owner, job.current.user)]
    if (owner := query.get("owner")) is not None:
        found = [each for each in found if _owner(each) == owner]
    if wanted != "all":
        found = [each for each in found if _passes(s, each, wanted, summary)]
    numbered, index = _by_number(s, search.removeprefix("#"))
    if words := search.split():
        texts = ((each, _text(s, each, summary).lower()) for each in found)
        found = [e for e, text in texts if e is numbered or all(w in text for w in words)]
    first = heapq.nlargest(offset + limit, found, key=lambda e: (e is numbered, *_order(e)))
    rows = [
        _job_row(s, caller, each, summary(each))
        if isinstance(each, Job)
        else _submission_row(s, each, index if each is numbered else None)
        for each in first[offset:]
    ]
    orphans = listing.orphans(s, caller)
    return {"rows": rows, "total": len(found), "offset": offset, "limit": limit, "orphans": orphans}


def _by_number(s: State, text: str) -> tuple[Submission | None, int | None]:
    """Return the submission and the index that a text such as `41_7` or `48` names."""
    match = NUMBER.fullmatch(text)
    if match is None or (found := s.ledger.containing(int(match[1]))) is None:
        return None, None
    index = int(match[2]) if match[2] else int(match[1]) - found.number or None
    if index is not None and index >= found.count:
        return None, None
    return found, index if found.count > 1 else None


def _owner(work: _Work) -> str:
    each = work.current if isinstance(work, Job) else work
    return each.owner or each.user


def _is_active(work: _Work) -> bool:
    if isinstance(work, Submission):
        return work.end_s is None
    return bool(work.attempts or work.active_runs) or not (work.type == BATCH or work.stopped)


def _order(work: _Work) -> tuple[bool, float]:
    if isinstance(work, Submission):
        return work.end_s is None, work.end_s or work.submit_s
    run = work.last_run
    return _is_active(work), (run.end_s or run.start_s) if run else work.current.time_s


def _state(s: State, submission: Submission) -> str:
    return Progress(s, submission).state if submission.end_s is None else submission.state


def _passes(s: State, work: _Work, wanted: str, summary: Callable[[Job], Json]) -> bool:
    if wanted == "named":
        return isinstance(work, Job)
    if wanted == "active":
        return _is_active(work)
    if wanted == "ended":
        has_run = isinstance(work, Submission) or work.last_run is not None
        return has_run and not _is_active(work)
    if isinstance(work, Submission):
        return _state(s, work) in (RunState.OUT_OF_CONTACT, RunState.FAILED)
    return _needs_attention(summary(work))


def _needs_attention(job: Json) -> bool:
    if job["state"] in ("stopping", "stopped", "deleting"):
        return False
    return (
        job["state"] == "degraded"
        or job["run_state"] == RunState.OUT_OF_CONTACT
        or (job["waiting"] > 0 and not job["running"])
        or (job["update"] is not None and job["update"]["state"] in _TROUBLED_UPDATES)
        or job["last_result"] == "failed"
    )


def _text(s: State, work: _Work, summary: Callable[[Job], Json]) -> str:
    if isinstance(work, Submission):
        return f"{work.name} {_state(s, work)} {_owner(work)} {work.role} {work.command}"
    row = summary(work)
    labels = " ".join(f"{key}={value}" for key, value in row["labels"].items())
    state = row["run_state"] or row["state"]
    return f"{work.name} {work.type} {state} {_owner(work)} {row['role']} {labels}"


def _submission_row(s: State, submission: Submission, index: int | None) -> Json:
    progress = Progress(s, submission)
    message = submission.message if progress.state is not RunState.SUCCEEDED else ""
    if progress.job is not None and progress.absent:
        message = waits.absence(progress.job, next(iter(progress.absent.values())))
    elif progress.job is not None and progress.run is not None and not progress.live:
        message = waits.cause(progress.job)[1]
    is_sweep = submission.count > 1 and index is None
    attempt = None if is_sweep else progress.live.get(index or 0)
    return {
        "number": submission.number,
        "index": index,
        "name": submission.name,
        "state": progress.state if index is None else progress.state_of(index),
        "counts": progress.counts()[0] if is_sweep else {},
        "limit_time": attempt and views.limit_time(attempt),
        "owner": _owner(submission),
        "resources": submission.resources,
        "command": submission.command,
        "submit_time": submission.submit_s,
        "end_time": submission.end_s,
        "message": message if index is None else "",
    }


def _job_row(s: State, caller: Caller, job: Job, summary: Json) -> Json:
    run = job.last_run
    return {
        "job": summary,
        "name": naming.name_for(s, caller.principal, job),
        "state": summary["run_state"] or summary["state"],
        "owner": _owner(job),
        "resources": summary["resources"],
        "submit_time": run.start_s if run else job.current.time_s,
        "end_time": run and run.end_s,
        "message": run.message if run and run.state == "failed" else "",
    }
