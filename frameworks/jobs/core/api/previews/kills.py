"""Predict how jobs react to a kill, to a teardown, or to the loss of an agent."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from frameworks.jobs.core.api import access
from frameworks.jobs.core.api.inputs import query_of
from frameworks.jobs.core.api.previews import followers, texts
from frameworks.jobs.core.api.previews import jobs as job_previews
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import jobs
from frameworks.jobs.core.spec.job import SYSTEM
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from mesos_py.base.human_units import listed
from mesos_py.security.caller import Caller


def effects(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Describe the teardown of a `framework`, the kill of its `task`, or a gone `agent`."""
    query = query_of(query, "framework", "task", "agent")
    if "agent" in query:
        return {"effects": _gone(s, caller, query["agent"])}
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


def _gone(s: State, caller: Caller, agent_id: str) -> list[str]:
    restarting: dict[str, None] = {}
    failing: dict[str, None] = {}
    ending: dict[Submission, int] = defaultdict(int)
    for job in access.visible_jobs(s, caller):
        for each in job.attempts.values():
            if each.agent_id != agent_id or each.stopping or job.type == SYSTEM:
                continue
            run = job.runs.get(each.run)
            runs_again = run is None or job.version_of(each).spec.rerun
            (restarting if runs_again else failing)[job_previews.name_of(job)] = None
            if not runs_again and run is not None and (submission := run.submission) is not None:
                ending[submission] |= 1 << (each.index if submission.count > 1 else 0)
    lines = []
    if restarting:
        risk = "even if the machine still runs them"
        lines.append(f"the tasks of {listed(list(restarting))} would start elsewhere, {risk}")
    if failing:
        lines.append(f"the tasks of {listed(list(failing))} would fail, because rerun is off")
    return lines + followers.describe(s, caller, ending)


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
