"""The dry runs of the changes to whole jobs."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

from frameworks.jobs.core.api import access, definitions, volumes
from frameworks.jobs.core.api.previews import followers, texts
from frameworks.jobs.core.control import dependencies, triggers
from frameworks.jobs.core.control.nights import time_text
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Attempt, Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions.progress import JobProgress
from mesos_py.base.human_units import counted, listed
from mesos_py.errors import shortened
from mesos_py.security.caller import Caller


def name_of(job: Job) -> str:
    """Name a job as people know it."""
    if job.submission is not None and job.is_as_submitted:
        return f"submission {texts.title(job.submission)}"
    return f"job {job.name!r}"


def stopping(s: State, caller: Caller, jobs: Sequence[Job]) -> list[str]:
    """Describe what stopping some jobs does to their tasks, their schedules and other work."""
    lines = texts.stopped_tasks(s, (each for job in jobs for each in job.attempts.values()))
    if queued := sum(run.queued for job in jobs for run in JobProgress(s, job).unfinished):
        lines.append(f"it would take {counted(queued, 'waiting task')} out of the queue")
    if scheduled := [(job, at_s) for job in jobs if (at_s := triggers.next_time_s(job))]:
        names = listed([f"{job.name!r} (next at {time_text(at_s)})" for job, at_s in scheduled])
        lines.append(f"it would stop the schedule of {names} until you resume it")
    running = (job.submission for job in jobs if job.submission and job.submission.end_s is None)
    ending = {each: followers.unfinished(s, each) for each in running}
    return lines + followers.describe(s, caller, ending) + _waiting_jobs(s, caller, jobs)


def _waiting_jobs(s: State, caller: Caller, stopped: Sequence[Job]) -> list[str]:
    gone = set(stopped)
    names = [
        repr(each.name)
        for each in access.visible_jobs(s, caller)
        if not (each.stopped or each in gone)
        and any(dependencies.find_parent(s, each.current, n) in gone for n in each.spec.after)
    ]
    return [f"these jobs name it in `after`, and may wait for it: {listed(names)}"] * bool(names)


def stop(s: State, caller: Caller, job: Job) -> list[str]:
    if job.stopped:
        return [f"{name_of(job)} is already stopped"]
    first = f"this would stop {name_of(job)}, and keep its definition and history"
    return [first, *stopping(s, caller, [job])]


def delete(s: State, caller: Caller, job: Job) -> list[str]:
    if job.deleting:
        return [f"{name_of(job)} is already being deleted"]
    first = f"this would delete the versions, history and secrets of {name_of(job)} for good"
    return [first, *stopping(s, caller, [job]), *uses(s, caller, job), *volumes.kept(s, job)]


def uses(s: State, caller: Caller, used: Job) -> list[str]:
    """Describe each way in which other jobs depend on a job that is to be deleted."""
    others = (e for e in access.visible_jobs(s, caller) if not (e.deleting or e is used))
    return [text for each in others for text in _describe_uses(s, each, used)]


def _describe_uses(s: State, job: Job, used: Job) -> Iterator[str]:
    if any(naming.referent(s, job.current, name) is used for name in job.spec.after):
        yield f"job {job.name!r} names this job in after"
    # Check earlier versions too, because their tasks may still start until an update or run ends.
    versions_in_use = [job.current, *(job.versions[run.version] for run in job.active_runs)]
    if job.type != BATCH and job.stable is not None:
        versions_in_use.append(job.stable)
    reads = [e for v in versions_in_use for e in v.reads if naming.referent(s, v, e.job) is used]
    if reads:
        template, _, is_required = max(reads, key=lambda each: each.is_required)
        text = f"job {job.name!r} reads this job's endpoints in template {template.name!r}"
        yield text + ", so its new tasks will wait" * is_required


def scale(s: State, job: Job, new: Version) -> list[str]:
    before, after = job.spec.instances, new.spec.instances
    if before == after:
        return [f"{name_of(job)} already has {counted(after, 'instance')}"]
    surplus = [each for each in job.attempts.values() if each.index >= after]
    first = f"this would scale {name_of(job)} from {before} to {counted(after, 'instance')}"
    return [first, *texts.stopped_tasks(s, surplus)]


def replacing(tasks: Sequence[Attempt]) -> list[str]:
    """Describe the instances that an update replaces."""
    what = f"{counted(len(tasks), 'instance')} on {texts.hosts_of(tasks)}"
    return [f"it would replace {what}, following the job's update settings"] * bool(tasks)


def rollback(job: Job, target: Version, new: Version) -> list[str]:
    lines = [f"this would restore version {target.number} of {name_of(job)} as a new version"]
    for each in definitions.diff(job.current, new):
        old, value = (shortened(json.dumps(each[k], ensure_ascii=False)) for k in ("old", "new"))
        lines.append(f"it would change {each['field']} from {old} to {value}")
    return lines
