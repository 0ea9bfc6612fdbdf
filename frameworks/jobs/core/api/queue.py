"""List the active jobs for the master, which merges them into the cluster's queue."""

from __future__ import annotations

from functools import cache, partial
from typing import Final

from frameworks.jobs.core.api import waits
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import outages
from frameworks.jobs.core.placement import demand
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from mesos_py.model.queued_jobs import QueuedJob

# Each explanation scans all agents.
_MAX_EXPLAINED: Final = 20


def listing(s: State) -> Json:
    """List the jobs that have running or waiting tasks, in each owner's order."""
    backlog_name = cache(partial(demand.backlog_name, s))
    counts = {job: _count_waiting(s, job) for job in s.jobs.values() if not job.is_ended_submission}
    rows, explained = [], 0
    for job in sorted((j for j in counts if counts[j] or j.attempts), key=demand.precedence):
        version = job.wants[0].version if job.wants else job.current
        submission, framework = job.submission, s.find_framework(version)
        (cause, reason), line = _cause(s, job), s.shape_lines.of(job)
        if cause == "resources" and (explained := explained + 1) <= _MAX_EXPLAINED:
            reason = next((each["reason"] for each in waits.describe(s, job)), "")
        rows.append(
            QueuedJob(
                job=job.name,
                name=submission.name if submission else job.name,
                number=submission.number if submission else None,
                owner=version.owner,
                user=version.user,
                framework_id=framework.id if framework else "",
                need=backlog_name(line) if cause == "queue" and line is not None else job.name,
                is_service=job.type != BATCH,
                waiting=counts[job],
                size=dict(version.spec.task.size.scalars),
                limit_s=version.spec.timeout_s,
                cause=cause,
                reason=reason,
                start_s=submission.start_at_s if submission else None,
            )
        )
        if lost := outages.awaited(job):
            # The master lists only the tasks of reachable agents, so these need their own row.
            reason = outages.reason(job, lost[0])
            rows.append(rows[-1]._replace(waiting=len(lost), cause="unreachable", reason=reason))
    return {"jobs": rows}


def _count_waiting(s: State, job: Job) -> int:
    # After a restart, `wants` and `waits` are empty until the job has had its turn.
    return waits.count(s, job) or sum(len(r.fresh) for r in job.active_runs if not job.attempts)


def _cause(s: State, job: Job) -> tuple[str, str]:
    if problem := s.rewind.hold or (job.wants[0].version.denial if job.wants else ""):
        return "held", problem
    if job.wants:
        return "resources", ""
    if job.waits:
        return job.waits[-1].cause, job.waits[-1].reason
    return "backoff" if job.retries else "queue", ""
