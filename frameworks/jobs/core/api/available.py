"""The actions that apply to a job or a submission now, and that the caller may take.

Pages show these and no others. The handlers still check each request.
"""

from __future__ import annotations

from frameworks.jobs.core.api.submissions import repeating
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.control import outages
from frameworks.jobs.core.placement import repeats
from frameworks.jobs.core.spec.job import BATCH, SERVICE
from frameworks.jobs.core.state import recipes
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions import holds
from frameworks.jobs.core.submissions.progress import ENDED, Progress
from mesos_py.model.run_states import QUEUED, RunState
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller


def of_submission(s: State, caller: Caller, progress: Progress, index: int | None) -> list[str]:
    """List the actions on a whole submission, or on one of its indices."""
    submission, is_whole = progress.submission, index is None
    job = s.ledger.job_of(submission)
    if not caller.may(Action.TEARDOWN_FRAMEWORKS, submission.owner):
        return []
    may_rerun = not repeating.obstacle(caller, submission, recipes.find(submission, job))
    if job is None or job.deleting:
        return ["rerun"] * may_rerun
    states = set(map(progress.state_of, range(submission.count) if index is None else [index]))
    tasks = [each for each in job.attempts.values() if index in (None, each.index)]
    is_active, is_queued = progress.run is not None, not states.isdisjoint(QUEUED)
    # An ended run can continue once its last task has stopped, unless its input was a pipe.
    may_continue = is_active or not (job.attempts or job.active_runs or submission.has_stdin)
    is_kept_back = submission.is_held or submission.start_at_s > s.now.wall_s
    unfinished = states.difference(ENDED)
    has_failures = not states.isdisjoint((RunState.FAILED, RunState.CANCELLED))
    is_mixed = has_failures and not states <= {RunState.FAILED, RunState.CANCELLED}
    applies = {
        "extend": any(map(_can_be_extended, tasks)),
        "start": is_whole and bool(repeats.held_runs(s, job)),
        "front": is_whole and is_active and RunState.WAITING in states,
        "hold": is_whole and is_active and is_queued and not submission.is_held,
        "release": is_whole and is_active and is_kept_back and holds.may_release(caller, job),
        "requeue-unreachable": is_whole and bool(outages.awaited(job)),
        "requeue-failed": may_continue and is_mixed,
        "requeue": may_continue and not unfinished,
        "rerun": may_rerun and not unfinished,
        "cancel": is_active and bool(unfinished - {RunState.STOPPING}),
    }
    return [name for name, is_offered in applies.items() if is_offered]


def of_job(s: State, caller: Caller, job: Job) -> Json:
    """List the actions on a named job, the runs that it can repeat and the versions to restore."""
    if job.is_as_submitted:
        # The page of the submission has the actions.
        return {"is_submission": True, "actions": [], "repeatable": [], "restorable": []}
    if job.deleting or not caller.may(Action.TEARDOWN_FRAMEWORKS, job.current.owner):
        return {"actions": [], "repeatable": [], "restorable": []}
    is_batch, update = job.type == BATCH, job.update.state if job.update else ""
    has_newer = job.stable is not None and job.stable is not job.current
    run = job.last_run
    is_partial = run is not None and run.end_s is not None and 0 < run.succeeded < run.instances
    applies = {
        "extend": any(map(_can_be_extended, job.attempts.values())),
        "promote": update in ("canary", "awaiting_promotion"),
        "rollback": not is_batch and has_newer and update != "rolling_back",
        "requeue-unreachable": bool(outages.awaited(job)),
        "start-failed": is_partial and not (job.attempts or job.active_runs),
        "resume": is_batch and job.stopped and job.current.has_trigger,
        "start": not is_batch and job.stopped,
        "run": is_batch,
        "scale": job.type == SERVICE,
        "restart": not (is_batch or job.stopped),
        "stop": not job.stopped,
        "delete": True,
    }
    return {
        "actions": [name for name, is_offered in applies.items() if is_offered],
        "repeatable": [n for n, e in job.runs.items() if e.state not in ("running", "succeeded")],
        "restorable": list(job.versions)[:-1],
    }


def _can_be_extended(attempt: Attempt) -> bool:
    return attempt.is_up and attempt.deadline_s is not None
