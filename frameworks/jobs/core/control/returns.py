"""Take back a task that was given up as lost, if its agent returns before it is replaced."""

from __future__ import annotations

import math
from typing import Final

from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state import results, store
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.v1.types_pb2 import TaskStatus

# How long a job delays its launches for the status of a task whose agent has returned.
_STATUS_S: Final = 10.0
_RECHECK_S: Final = 0.5


def remember(s: State, job: Job, attempt: Attempt) -> None:
    """Keep the record of an attempt that has just been given up."""
    s.abandoned[attempt.task_id], job.abandoned[attempt.task_id] = job, attempt
    s.journal.put(store.ABANDONED + attempt.task_id, attempt)


def is_expected(s: State, job: Job, room: Room) -> bool:
    """Return whether to delay a job's launches, because a lost task is about to be reported.

    After a failover, the agent's free resources can be known before the statuses of its tasks.
    """
    agents = (room.view.agents.get(each.agent_id) for each in job.abandoned.values())
    is_back = any(each is not None and not each.inactive for each in agents)
    job.expecting_s = min(job.expecting_s, s.now_s) if is_back else math.inf
    if must_wait := is_back and s.now_s < job.expecting_s + _STATUS_S:
        s.wake(job, s.now_s + _RECHECK_S)
    return must_wait


def take_back(s: State, framework: Framework, status: TaskStatus) -> Job | None:
    """Restore a task that has kept running or has succeeded. Return its job, or None."""
    task_id = status.task_id.value
    job = s.abandoned.get(task_id)
    if job is None or framework.retired or status.state not in (TASK_RUNNING, TASK_FINISHED):
        return None
    attempt = job.abandoned[task_id]
    s.set_stale(framework, task_id, None)
    if not _is_still_wanted(job, attempt):
        # The task will now be killed, so a later update must not restore it.
        s.set_stale(framework, task_id, attempt.agent_id)
        return None
    if retry := job.retries.pop((attempt.run, attempt.revision, attempt.index), None):
        s.erase(job, retry)
    if run := job.runs.get(attempt.run):
        results.retract(s, run, attempt.index)
    job.attempts[task_id], framework.tasks[task_id] = attempt, job
    job.ended = [each for each in job.ended if each["task_id"] != task_id]
    s.save(job, attempt)
    s.log(job, f"instance {attempt.index} is kept: {agent_name(attempt.host)} has returned")
    s.wake(job)
    return job


def _is_still_wanted(job: Job, attempt: Attempt) -> bool:
    place = attempt.run, attempt.index
    if job.stopped or any((each.run, each.index) == place for each in job.attempts.values()):
        return False
    if job.type == SERVICE:
        is_known = any(each.revision == attempt.revision for each in job.versions.values())
        return is_known and attempt.index < job.spec.instances
    retry = job.retries.get((attempt.run, attempt.revision, attempt.index))
    is_active = any(run.number == attempt.run for run in job.active_runs)
    return is_active and retry is not None and retry.failures == attempt.failures
