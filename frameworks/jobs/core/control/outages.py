"""Batch tasks on unreachable agents: the explanation of the wait, and the owner's way to end it.

An agent that is cut off from the master usually keeps running its tasks, and often keeps its shared
file system. The master cannot tell such an agent from a dead one. A replacement could overwrite the
checkpoints of a training that is still running, whereas waiting only costs time. Batch work
therefore waits by default, and a person who can look at the machine decides otherwise.
"""

from __future__ import annotations

import math

from frameworks.jobs.core.control import attempts, gangs, returns
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import results
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name


def awaited(job: Job) -> list[Attempt]:
    """Return the lost tasks of a batch job that are not replaced after any length of time."""
    if job.type != BATCH or job.spec.replace_after_s < math.inf:
        return []
    return [each for each in job.attempts.values() if each.lost_s]


def owner_command(handle: str) -> str:
    """Return the command with which the owner of a job or submission stops waiting."""
    return f"mesos-py job requeue {handle} --unreachable"


def operator_command(attempt: Attempt) -> str:
    """Return the command with which an operator declares that a task's agent will not return."""
    return f"mesos-py gone {agent_name(attempt.host)}"


def reason(job: Job, attempt: Attempt) -> str:
    """Explain why an awaited task is not replaced, and how to end the wait."""
    is_active = any(run.number == attempt.run for run in job.active_runs)
    handle = str(job.submission.number) if job.submission else job.name
    return (
        f"waits for {agent_name(attempt.host)}, which is unreachable and may still run the task; "
        f"to {'run it again' if is_active else 'stop waiting'}, use `{owner_command(handle)}`, "
        f"or as an operator `{operator_command(attempt)}`"
    )


def requeue(s: State, job: Job, lost: list[Attempt]) -> None:
    """Stop waiting for lost tasks, and queue their indices again, even with `rerun = false`.

    A task that is not being stopped is still taken back if it returns before it is replaced.
    """
    for attempt in lost:
        if (run := gangs.run_of(job, attempt)) is not None:
            gangs.restart(s, job, run, Attempt.REQUEUED)
        attempts.give_up(s, job, attempt)
        if not job.version_of(attempt).spec.task.gang:
            attempts.retry(s, job, attempt, attempt.failures)
            if not (attempt.stopping or attempt.dying):
                returns.remember(s, job, attempt)
        results.record(s, job, attempt, gangs.UNREACHABLE)
        s.journal.seal()
