"""The requests that run indices of an existing run again."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from frameworks.jobs.core.api import access, changes, scheduled_times
from frameworks.jobs.core.api.changes import Outcome, preview
from frameworks.jobs.core.api.inputs import is_dry
from frameworks.jobs.core.api.previews import texts
from frameworks.jobs.core.api.previews.jobs import name_of
from frameworks.jobs.core.api.submissions import previews as submission_previews
from frameworks.jobs.core.control import (
    outages,
    trails,
)
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions import reruns
from frameworks.jobs.core.submissions.progress import Progress
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.model.task_input import upload_name
from mesos_py.security.caller import Caller


def continue_submission(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Run the unsuccessful indices of a submission again.

    A submission's number, state and record describe one run. A second run would be missing from
    all of them, and `job cancel` could not stop it.
    """
    assert job.submission is not None
    require_job_uploads(s, job)
    number, state = job.submission.number, job.submission.state
    if body.get("env") or scheduled_times.FIELD in body or state not in ("failed", "cancelled"):
        choices = f"`mesos-py job rerun {number}` or `mesos-py job requeue {number}`"
        raise Conflict(f"submission {number} cannot get a second run; use {choices}")
    return rerun_failed(s, caller, job, body)


def describe_resuming(job: Job) -> list[str]:
    resumes = job.stopped and job.current.has_trigger
    return ["it would also resume the job, so that later runs start by themselves"] * resumes


def requeue_unreachable(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Run a batch job's tasks on unreachable agents again, without waiting for those agents."""
    if job.type != BATCH:
        raise InvalidValue("type", job.type, "only the tasks of a batch job can be requeued")
    access.require_launch(s, caller, job.current)
    lost = [each for each in job.attempts.values() if each.lost_s]
    if is_dry(body):
        first = f"this would stop {name_of(job)} from waiting for unreachable agents"
        return preview([first], texts.abandoned_tasks(lost))
    if lost:
        s.log(job, changes.by("unreachable tasks given up", caller))
        outages.requeue(s, job, lost)
    run = max((each.run for each in lost), default=None)
    count = len(lost) + trails.stop_waiting(s, job)
    return Outcome(bool(count), run, details={"count": count})


def rerun_failed(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    if (run := job.last_run) is None:
        raise Conflict(f"job {job.name!r} has no runs")
    if chosen := reruns.unsuccessful(job, run):
        check_rerun(s, job, run, chosen)
    warnings = [] if chosen else [f"run {run.number} has no failed indices"]
    if is_dry(body):
        return preview(warnings or _describe_rerun(s, job, run, chosen))
    if chosen:
        rerun(s, caller, job, run, chosen)
    details: dict[str, object] = {
        scheduled_times.FIELD: run.scheduled_s,
        "count": chosen.bit_count(),
    }
    return Outcome(bool(chosen), run.number, warnings, details)


def _describe_rerun(s: State, job: Job, run: Run, chosen: int) -> list[str]:
    if run.submission is not None:
        indices = [i for i in range(run.submission.count) if index_sets.has(chosen, i)]
        return submission_previews.requeue(s, Progress(s, run.submission), indices, ())
    part = f"{chosen.bit_count()} of the {run.instances} indices of run {run.number}"
    return [f"this would run {part} of {name_of(job)} again", *describe_resuming(job)]


def check_rerun(s: State, job: Job, run: Run, chosen: int) -> None:
    """Raise MesosPyError unless the ended indices in the index set `chosen` can run again."""
    reruns.check(job, run, chosen)
    require_job_uploads(s, job)
    if job.is_over and not job.is_as_submitted:
        access.require_bytes(s, job, job.current, 0)
    if run.submission is not None and run.submission.end_s is not None:
        access.require_queue_space(s, run.submission, job.current)


def rerun(s: State, caller: Caller, job: Job, run: Run, chosen: int) -> None:
    """Queue a rerun that `check_rerun` has accepted."""
    reruns.rerun(s, job, run, chosen)
    if job.stopped:
        changes.resume_job(s, caller, job)


def require_job_uploads(s: State, job: Job) -> None:
    """Raise Conflict if the master has deleted the files of a job that had ended."""
    # Pinned uploads are never deleted, and a master that lacks one copies it from another master.
    if not job.pins:
        require_uploads(s, f"job {job.name!r}", job.current.user, job.current.uploads)


def require_uploads(s: State, what: str, user: str, digests: Iterable[str]) -> None:
    """Raise Conflict if the master has listed its uploads, and lacks one of these."""
    stored = s.stored_uploads
    if stored is not None and any(upload_name(user, each) not in stored for each in digests):
        raise Conflict(f"{what}: the master has deleted its uploaded files; submit it again")
