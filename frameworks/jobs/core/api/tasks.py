"""List the tasks of runs with their states, for `mesos-py tasks` and the console."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache, partial

from frameworks.jobs.core.api import access
from frameworks.jobs.core.api.inputs import query_of
from frameworks.jobs.core.api.submissions import queries
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Attempt, Job, task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from frameworks.jobs.core.submissions import progress
from mesos_py.model.run_states import RunState
from mesos_py.model.work_names import TASK_ID
from mesos_py.security.caller import Caller


def listing(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """List the live tasks, and count those yet to launch. With `ids`, give only those states."""
    may_view = cache(partial(access.may_view, caller))

    def is_visible(job: Job) -> bool:
        return job.type == BATCH and (may_view(job.current.user) or access.is_own(caller, job))

    if (ids := query_of(query, "ids").get("ids")) is not None:
        return {"run_states": dict(_states(s, caller, ids.split(","), is_visible))}
    rows, queued = [], Counter[RunState]()
    for job in s.jobs.values():
        if not job.is_ended_submission and is_visible(job):
            for run in progress.JobProgress(s, job).unfinished:
                queued[run.queued_state] += run.queued
                rows += [_row(s, run, each) for each in run.tasks]
    return {"tasks": rows, "queued": +queued}


def _row(s: State, run: progress.RunProgress, attempt: Attempt) -> Json:
    job, submission = run.job, run.run.submission
    version = job.version_of(attempt)
    number = submission and f"{submission.number}{'' if run.is_gang else f'_{attempt.index}'}"
    return {
        "task_id": attempt.task_id,
        "framework_id": attempt.framework_id,
        "agent_id": attempt.agent_id,
        "host": attempt.host,
        "name": version.spec.name,
        "number": number,
        "user": version.user,
        "role": version.role,
        "resources": {name: milli / 1000 for name, milli in version.spec.task.size.scalars.items()},
        "start_time": attempt.start_s,
        "run_state": progress.task_state(s, job, attempt),
    }


def _states(
    s: State, caller: Caller, task_ids: Sequence[str], is_visible: Callable[[Job], bool]
) -> Iterator[tuple[str, RunState]]:
    """Yield the state of each live or ended task that is on record."""
    matches = list(filter(None, map(TASK_ID.fullmatch, task_ids)))
    # A task prefix ends with the job's ID and a dot.
    job_ids = {match[1].split(".")[-2] for match in matches}
    jobs = {
        job.task_prefix: job for job in s.jobs.values() if job.id in job_ids and is_visible(job)
    }
    submissions = {
        task_prefix_of(each.job, each.job_id): each
        for each in s.ledger.all.values()
        if each.job_id in job_ids and queries.may_view(caller, each.owner, each.user)
    }
    for match in matches:
        task_id, prefix, run, index = match[0], match[1], int(match[2]), int(match[3])
        state = _state_in(s, jobs[prefix], task_id) if prefix in jobs else None
        if state is None and run == RUN and prefix in submissions:
            state = progress.result_state(submissions[prefix], index, task_id.removeprefix(prefix))
        if state is not None:
            yield task_id, state


def _state_in(s: State, job: Job, task_id: str) -> RunState | None:
    if (attempt := job.attempts.get(task_id)) is not None:
        return progress.task_state(s, job, attempt)
    for each in job.ended:
        if each["task_id"] == task_id:
            return progress.ended_task_state(
                job, task_id, each["run"], each["index"], each["state"]
            )
    return None
