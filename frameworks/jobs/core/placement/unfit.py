"""Keep a job away from the agents that lack the disk space or the account for its tasks.

Suppose that gpu1 has no room for a sweep's files. The index starts again without using a retry, and
the sweep avoids gpu1 for a while. If gpu2 has no room either and the cluster has no other agent,
gpu2 becomes the *last resort*. The sweep still uses gpu2, and a failure there counts as usual, so
that the sweep ends with the cause instead of moving between the agents forever.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.placement import gangs
from frameworks.jobs.core.placement.placer import Placer
from frameworks.jobs.core.spec.job import SYSTEM
from frameworks.jobs.core.state.records import Attempt, Job, Slot, Unfit, Want
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import MAX_MESSAGE, State
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import shortened
from mesos_py.model.task_states import TASK_DROPPED
from mesos_py.scheduler.avoidance import REVIEW_S
from mesos_py.v1.types_pb2 import TaskStatus

# How long a job avoids an agent before it tries whether the agent has been repaired.
AVOID_S: Final = 600.0


def on_end(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> TaskStatus:
    """Return the status to act on: that of a returned launch, if the task should run elsewhere."""
    # A system job has no other agent to go to.
    if not status.agent_unfit or job.type == SYSTEM or attempt.stopping:
        return status
    known = job.unfit.get(attempt.agent_id)
    if known is not None and known.is_last_resort:
        return status
    cause = shortened(status.message, MAX_MESSAGE)
    if known is None:
        s.log(job, f"{agent_name(attempt.host)} cannot run the job: {cause}")
    # Keep the latest failure at the end.
    job.unfit.pop(attempt.agent_id, None)
    job.unfit[attempt.agent_id] = Unfit(cause, s.now.wall_s)
    return TaskStatus(
        state=TASK_DROPPED,
        reason=TaskStatus.REASON_CONTAINER_LAUNCH_FAILED,
        not_on_agent=True,
        message=status.message,
    )


def on_running(job: Job, attempt: Attempt) -> None:
    """Trust an agent again once a task that was launched after the failure runs there."""
    known = job.unfit.get(attempt.agent_id)
    if known is not None and attempt.start_s > known.since_s:
        del job.unfit[attempt.agent_id]


def review(s: State, job: Job, want: Want, room: Room) -> None:
    """Decide which of the unfit agents the job's waiting tasks avoid now."""
    if not job.unfit:
        return
    s.wake(job, s.now_s + REVIEW_S)
    for each in job.unfit.values():
        each.is_avoided, each.is_last_resort = True, False
    if _could_run(s, job, want, room):
        for each in job.unfit.values():
            each.is_avoided = s.now.wall_s < each.since_s + AVOID_S
        return
    for each in reversed(job.unfit.values()):
        each.is_avoided, each.is_last_resort = False, True
        if _could_run(s, job, want, room):
            return


def _could_run(s: State, job: Job, want: Want, room: Room) -> bool:
    """Return whether the agents that are not avoided could run the tasks if they were idle."""
    if want.is_gang:
        return bool(gangs.plan(s, job, want.version, room.idle()).counts)
    placer = Placer(s, job, want.version, room.idle(), list(job.attempts.values()))
    return placer.choose(Slot(want.slots[0].instance)) is not None
