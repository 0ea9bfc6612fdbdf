"""Predict how jobs react if the master kills one of their tasks, or tears down their framework."""

from __future__ import annotations

from collections.abc import Mapping

from frameworks.jobs.core.api import access
from frameworks.jobs.core.api.inputs import query_of
from frameworks.jobs.core.api.previews import followers, texts
from frameworks.jobs.core.api.previews import jobs as job_previews
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import jobs
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from mesos_py.base.human_units import listed
from mesos_py.security.caller import Caller


def effects(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Describe the teardown of a `framework`, or the kill of one `task` of that framework."""
    query = query_of(query, "framework", "task")
    framework = s.frameworks.get(query.get("framework", ""))
    if framework is None or not access.may_view(caller, framework.account.user):
        return {"effects": []}
    if (task_id := query.get("task")) is None:
        return {"effects": _teardown(s, caller, framework)}
    job = framework.tasks.get(task_id)
    return {"effects": _kill(s, caller, job, job.attempts[task_id]) if job else []}


def _teardown(s: State, caller: Caller, framework: Framework) -> list[str]:
    if not (stopped := jobs.ended_by_teardown(s, framework)):
        return []
    names = listed([job_previews.name_of(each) for each in stopped])
    return [f"it would stop {names}", *job_previews.stopping(s, caller, stopped)]


def _kill(s: State, caller: Caller, job: Job, attempt: Attempt) -> list[str]:
    name, run = job_previews.name_of(job), job.runs.get(attempt.run)
    if attempt.stopping:
        return [f"the task is already being stopped: {attempt.stopping}"]
    if run is None:
        return [f"the task is an instance of {name}, which would replace it"]
    spec, submission = job.version_of(attempt).spec, run.submission
    if spec.task.gang:
        return [f"the task is a member of the gang of {name}, so the other members may stop too"]
    what = f"index {attempt.index} of run {run.number} of {name}"
    if submission is not None:
        what = texts.part(submission, [attempt.index])
    ending = {submission: 1 << attempt.index} if submission else {}
    return [f"then {what} would fail, without a retry", *followers.describe(s, caller, ending)]
