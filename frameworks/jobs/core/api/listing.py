"""List the jobs, for a client or for the master's metrics."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable
from functools import cache, partial
from operator import attrgetter
from typing import Final

from frameworks.jobs.core.api import access, views
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.spec.job import BATCH, SERVICE, SYSTEM
from frameworks.jobs.core.state import naming, store
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from frameworks.jobs.core.submissions.progress import RunProgress
from mesos_py.config import fields
from mesos_py.security.caller import UNRESTRICTED, Caller

# There may be thousands of queued submissions, and a summary of each would stall the scheduler.
MAX_QUEUED_ROWS: Final = 20


def of_all(s: State, caller: Caller) -> Json:
    """List the jobs and orphans that the caller may see."""
    return _listing(s, caller, s.jobs.values()) | _overview(s, caller)


def of_type(s: State, caller: Caller, kind: str) -> Json:
    """List the jobs of one type that the caller may see."""
    fields.choice("type", kind, SERVICE, SYSTEM, BATCH)
    return _listing(s, caller, (job for job in s.jobs.values() if job.type == kind))


def for_metrics(s: State) -> Json:
    """List all jobs, with one row and a `count` for ended submissions that have equal metrics.

    Thousands of submissions are kept, and a row for each would slow down every scrape.
    """
    groups: dict[Hashable, list[Job]] = defaultdict(list)
    for job in filter(_is_listed, s.jobs.values()):
        if (ended := job.submission) is not None and job.is_ended_submission:
            groups[ended.user, ended.role, ended.state, job.stopped, job.deleting].append(job)
        else:
            groups[job].append(job)
    rows = [views.summary(s, jobs[0]) | {"count": len(jobs)} for jobs in groups.values()]
    return {"jobs": rows, **_overview(s, UNRESTRICTED)}


def _listing(s: State, caller: Caller, jobs: Iterable[Job]) -> Json:
    """Summarize jobs, with the oldest queued submissions of each user and state."""
    may_view = cache(partial(access.may_view, caller))
    listed: list[Job] = []
    queued: dict[int, Job] = {}
    for job in jobs:
        if may_view(job.current.user) or access.is_own(caller, job):
            if _is_listed(job):
                listed.append(job)
            elif job.submission is not None and job.submission.end_s is None:
                queued[job.submission.number] = job
    counts = Counter[tuple[str, str]]()
    for number in sorted(queued):
        job = queued[number]
        # A job that `_is_listed` rejects has only the submission's run, and no task.
        version, state = job.current, RunProgress(s, job, job.runs[RUN], ()).state
        counts[key := (version.owner or version.user, state)] += 1
        if counts[key] <= MAX_QUEUED_ROWS:
            listed.append(job)
    rows = [
        views.summary(s, job) | {"name": naming.name_for(s, caller.principal, job)}
        for job in sorted(listed, key=attrgetter("name"))
    ]
    unlisted = [
        {"user": user, "run_state": state, "count": count - MAX_QUEUED_ROWS}
        for (user, state), count in counts.items()
        if count > MAX_QUEUED_ROWS
    ]
    return {"jobs": rows, **({"unlisted": unlisted} if unlisted else {})}


def orphans(s: State, caller: Caller) -> list[Json]:
    """List the tasks that no stored job accounts for."""
    hints = {
        task_id: {"batch_job" if orphan.run else "service": name}
        for name, orphans in s.rewind.orphans.items()
        for task_id, orphan in orphans.items()
    }
    return [
        {"task_id": task_id, "framework_id": framework.id, "agent_id": agent_id}
        | hints.get(task_id, {})
        for framework in s.frameworks.values()
        if access.may_view(caller, framework.account.user)
        for task_id, agent_id in framework.orphans.items()
    ]


def _overview(s: State, caller: Caller) -> Json:
    return {
        "orphans": orphans(s, caller),
        "storage": {"bytes": s.stored_bytes(), "limit": store.MAX_BYTES},
        **({"warning": s.rewind.hold} if s.rewind.hold else {}),
    }


def _is_listed(job: Job) -> bool:
    """Return whether a job always has a row in the job list.

    The idle jobs of unnamed submissions do not, because there may be thousands.
    """
    submission = job.submission
    return submission is None or submission.is_named or bool(job.attempts) or job.is_charged
