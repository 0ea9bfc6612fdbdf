"""Keep all tasks of a run on the same versions of Python and of its packages.

A task that is launched without versions reports what its agent has installed. The first report
fixes the run's versions, and later tasks are launched with them. Only tasks that start at the same
time as the first can differ, and they start again.
"""

from __future__ import annotations

from frameworks.jobs.core.control import attempts, gangs
from frameworks.jobs.core.state.records import Attempt, Job, Run
from frameworks.jobs.core.state.state import State
from mesos_py.base.local_hosts import agent_name
from mesos_py.v1.types_pb2 import VenvVersions


def on_versions(s: State, job: Job, attempt: Attempt, reported: VenvVersions) -> None:
    """Store the first versions that a run's task reports, and restart a task that has others."""
    run = job.runs.get(attempt.run)
    if run is None or attempt.stopping or not reported.python:
        return
    if not run.python:
        run.python, run.packages = reported.python, list(reported.packages)
        s.save(job, run)
        return
    if not (difference := _difference(run, reported)):
        return
    spec = job.version_of(attempt).spec
    message = f"index {attempt.index} got {difference} on {agent_name(attempt.host)}"
    if not spec.rerun:
        _warn(s, job, run, f"{message}, unlike the run's other tasks")
    elif spec.task.gang:
        gangs.restart(s, job, run, f"{message}, unlike the gang's other members")
    else:
        s.log(job, f"{message}, so it starts again with the run's versions")
        attempts.stop(s, job, attempt, Attempt.REQUEUED)


def _difference(run: Run, reported: VenvVersions) -> str:
    if reported.python.split(".")[:2] != run.python.split(".")[:2]:
        return f"Python {reported.python}"
    if added := set(reported.packages).difference(run.packages):
        return min(added)
    return "" if len(reported.packages) == len(run.packages) else "fewer packages"


def _warn(s: State, job: Job, run: Run, text: str) -> None:
    if not run.outputs_warning:
        run.outputs_warning = text
        s.save(job, run)
        if run.submission is not None:
            run.submission.outputs_warning = text
            s.ledger.save(run.submission)
