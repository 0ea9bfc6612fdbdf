"""List the active jobs for the master, which merges them into the cluster's queue."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import cache, partial
from typing import Final

from frameworks.jobs.core.api import waits
from frameworks.jobs.core.api.views import Json, limit_time
from frameworks.jobs.core.control import trails
from frameworks.jobs.core.placement import demand, volumes
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Attempt, Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions import progress
from mesos_py.constraints import HOSTNAME
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.model.run_states import RunState

# Each explanation scans all agents.
_MAX_EXPLAINED: Final = 20


def listing(s: State) -> Json:
    """List the unfinished work in each owner's order, with a row for each job and state."""
    backlog_name = cache(partial(demand.backlog_name, s))
    parts = {job: _parts(s, job) for job in s.jobs.values() if not job.is_ended_submission}
    rows, explained = [], 0
    for job in sorted((j for j in parts if any(parts[j])), key=demand.precedence):
        version = job.wants[0].version if job.wants else job.current
        framework = s.find_framework(version)
        # The runs that follow an ended submission belong to its job alone.
        submission = job.submission if job.submission and job.submission.end_s is None else None
        queued, live = parts[job]
        row = partial(
            QueuedJob,
            job.name,
            submission.name if submission else job.name,
            submission.number if submission else None,
            version.owner,
            version.user,
            framework.id if framework else "",
            job.type != BATCH,
            dict(version.spec.task.size.scalars),
            version.spec.timeout_s,
        )
        for hold, count in queued.items():
            (cause, reason), line = _cause(s, job, hold), s.shape_lines.of(job)
            if cause == "resources" and (explained := explained + 1) <= _MAX_EXPLAINED:
                reason = next((each["reason"] for each in waits.describe(s, job)), "")
            need = backlog_name(line) if cause == "queue" and line is not None else job.name
            state = RunState.HELD if hold else RunState.WAITING
            start_s = submission.start_at_s if submission else None
            found = row(state, count, need, cause, reason, start_s)
            rows.append(found if hold else _with_placement(s, job, version, found))
        for state, tasks in live.items():
            rows += _launched(s, job, row(state, task_ids=[]), tasks)
    return {"jobs": rows}


def _with_placement(s: State, job: Job, version: Version, row: QueuedJob) -> QueuedJob:
    """Add what ties waiting tasks to some servers. A `Need` only covers the registered ones."""
    tied = Counter(trails.awaited_agents(s, job))
    for want in (each for each in job.wants if each.version.spec.task.volumes):
        for slot in want.slots:
            ids = (each.id_for(slot.instance) for each in want.version.spec.task.volumes)
            located = filter(None, (volumes.location_of(s, want.version, each) for each in ids))
            tied.update({each.host for each in located})
    rules = version.spec.task.rules
    return row._replace(
        servers=dict(tied) or None, hosts=rules.require.get(HOSTNAME, ""), gpu_model=rules.gpu_model
    )


def _launched(s: State, job: Job, row: QueuedJob, tasks: list[Attempt]) -> Iterator[QueuedJob]:
    """Yield a row for each framework, because an update can give a job another user or role."""
    if not tasks:
        yield row
    by_framework = defaultdict(list)
    for each in tasks:
        by_framework[each.framework_id].append(each)
    for framework_id, own in by_framework.items():
        account = s.frameworks[framework_id].account
        found = row._replace(framework_id=framework_id, owner=account.owner, user=account.user)
        if absent := [each for each in own if progress.is_out_of_contact(s, each)]:
            first = max(absent, key=lambda each: each.lost_s)
            limits = sorted(filter(None, map(limit_time, own)))
            found = found._replace(
                reason=waits.absence(job, first),
                absent_agent=first.agent_id,
                ends_s=limits[:1] + limits[-1:],
                servers=dict(Counter(each.agent_id for each in absent)),
            )
        yield found._replace(task_ids=[each.task_id for each in own])


def _parts(s: State, job: Job) -> tuple[dict[str, int], dict[RunState, list[Attempt]]]:
    """Return the number of tasks to launch by `progress.hold_of`, and the live tasks by state."""
    queued: dict[str, int] = {}
    live: dict[RunState, list[Attempt]] = {}
    if job.type != BATCH:
        for each in job.attempts.values():
            live.setdefault(progress.task_state(s, job, each), []).append(each)
        return {"": count} if (count := waits.count(s, job)) else {}, live
    for run in progress.JobProgress(s, job).unfinished:
        if count := run.queued:
            queued[run.hold] = queued.get(run.hold, 0) + count
        if run.tasks:
            for state, tasks in run.tasks_by_state().items():
                live.setdefault(state, []).extend(tasks)
        elif not count:
            live.setdefault(run.state, [])
    return queued, live


def _cause(s: State, job: Job, hold: str) -> tuple[str, str]:
    if problem := s.rewind.hold or (job.wants[0].version.denial if job.wants else ""):
        return hold or "held", problem
    cause, reason = waits.cause(job)
    # A hold takes effect at once, but the job's reason follows only in its next round.
    return (hold, "") if hold and hold != cause else (cause, reason)
