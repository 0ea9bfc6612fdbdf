"""Handling of attempt status updates and task commits."""

from __future__ import annotations

import msgspec

from frameworks.common.attempts import EndReason
from frameworks.mapreduce.core.allocation.placement import part_url
from frameworks.mapreduce.core.allocation.retries import (
    suitable_agents,
)
from frameworks.mapreduce.core.execution import fetching, job_completion
from frameworks.mapreduce.core.state.effects import (
    AttemptOutcome,
    Commit,
    Failed,
    Finished,
    KillAttempt,
    Lost,
    Preempted,
)
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.journal import (
    AttemptEnded,
    CommitChosen,
    CommitFailed,
    Committed,
    MapOutputKept,
)
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.core.state.tasks import Attempt
from frameworks.mapreduce.model.ids import AttemptName, Kind, parse_attempt
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone

# Grace period for messages still in flight when their attempt ends.
_LATE_MESSAGE_S = 10.0
# Fail the job once this many agents lack its program and none is known to have it.
MAX_AGENTS_MISSING = 3
_MAX_LISTED = 10


def started(state: State, name: str) -> None:
    attempt = state.attempt(name)
    if attempt is None:
        kill_unknown(state, name)
        return
    if not attempt.started_s:
        attempt.started_s = state.now_s
        attempt.state = "running"
    confirm_worker(state, attempt)


def confirm_worker(state: State, attempt: Attempt) -> None:
    worker = state.cluster.worker_of(attempt.agent_id)
    if worker is not None and worker.worker_id == attempt.worker_id:
        worker.last_message_s = state.now_s
        worker.confirmed = True


def _unconfirm_worker(state: State, attempt: Attempt) -> None:
    """Mark a worker as unconfirmed, since an attempt that never started suggests it has exited."""
    worker = state.cluster.worker_of(attempt.agent_id)
    if worker is not None and worker.worker_id == attempt.worker_id:
        worker.confirmed = False


def kill_unknown(state: State, name: str) -> None:
    """Kill an unknown or ended attempt that reports activity, allowing for late messages."""
    parsed = parse_attempt(name)
    if parsed is None:
        return
    job = state.jobs.get(parsed.job_id)
    task = None if job is None else job.phase(parsed.kind).tasks.get(parsed.task)
    attempt = None if task is None else task.attempt(parsed.attempt)
    if (
        attempt is None
        or state.now_s - attempt.ended_s > _LATE_MESSAGE_S
        or attempt.state == "lost"
    ):
        state.emit(KillAttempt(name))


# --- Terminal updates ----------------------------------------------------------------------------


def ended(state: State, name: str, end: AttemptOutcome) -> None:
    attempt = state.attempt(name)
    if attempt is None:
        for worker in state.cluster.workers():
            worker.running.discard(name)
        return
    pool = isinstance(end, Failed) and end.failure.blame == "place"
    if pool and not attempt.started_s:
        _unconfirm_worker(state, attempt)
    else:
        confirm_worker(state, attempt)
    job = state.jobs[attempt.job_id]
    phase = job.phase(attempt.kind)
    if isinstance(end, Finished):
        _finished(state, job, phase, attempt, end.done)
    elif attempt.kill_reason:
        _end_without_result(state, attempt, "killed", attempt.kill_reason, None)
    elif isinstance(end, Failed):
        failed(state, attempt, end.failure)
    else:
        how: EndReason = (
            "lost"
            if isinstance(end, Lost)
            else "preempted"
            if isinstance(end, Preempted)
            else "killed"
        )
        _end_without_result(state, attempt, how, end.why, None)
    job_completion.advance(state, job)


def _finished(
    state: State, job: Job, phase: Phase, attempt: Attempt, done: MapDone | ReduceDone
) -> None:
    first = phase.commits.chosen(attempt.task)
    if not job.active:
        _end_without_result(
            state, attempt, "killed", attempt.kill_reason or "the job has ended", None
        )
    elif first is not None or phase.tasks[attempt.task].state == "failed":
        why = "another attempt finished first" if first is not None else "the task has failed"
        _end_without_result(state, attempt, "killed", attempt.kill_reason or why, None)
    elif (error := _validate_result(job, attempt, done)) is not None:
        failed(state, attempt, Failure(blame="place", message=error))
    elif isinstance(done, MapDone) and job.spec.reduces:
        could_start = job.reduces_may_start()
        state.write(MapOutputKept(attempt.name, done, state.now_s))
        state.revive = state.revive or job.reduces_may_start() != could_start
        _kill_other_attempts(state, phase, attempt)
        fetching.reply_to_waiting(state, job)
    else:
        state.write(CommitChosen(attempt.name, done.part, done.counters, state.now_s))
        _kill_other_attempts(state, phase, attempt)
        if attempt.kind == "reduce" and not job.outputs_needed:
            for other in job.maps.live.values():
                state.kill(other, "not needed: all reduces are done")
        if done.part < 0:
            state.write(Committed(attempt.name, state.now_s))
        else:
            emit_commit(state, job, attempt.kind, attempt.task, attempt.name)


def _validate_result(job: Job, attempt: Attempt, done: MapDone | ReduceDone) -> str | None:
    """Return an error message if a worker's result is inconsistent with the job, else None."""
    expected = MapDone if attempt.kind == "map" else ReduceDone
    if not isinstance(done, expected):
        return f"the worker returned {type(done).__name__} for a {attempt.kind}"
    if isinstance(done, MapDone) and len(done.segments) != job.spec.reduces:
        return f"the worker's output has {len(done.segments)} partitions, not {job.spec.reduces}"
    if attempt.kind == job.last.kind and done.part < 0 and not job.spec.lazy_output:
        return "the worker wrote no part file"
    return None


def _kill_other_attempts(state: State, phase: Phase, attempt: Attempt) -> None:
    for other in phase.tasks[attempt.task].running():
        state.kill(other, f"{attempt.name} finished first")


def failed(state: State, attempt: Attempt, failure: Failure) -> None:
    """Record a failed attempt, and fail the task or job if a limit is reached."""
    job = state.jobs[attempt.job_id]
    phase = job.phase(attempt.kind)
    if not job.active:
        _end_without_result(state, attempt, "killed", job_completion.stop_reason(job), None)
        return
    _end_without_result(state, attempt, "failed", failure.message, failure)
    _check_failure_limits(state, job, phase, attempt, failure)
    if failure.blame == "fetch":
        fetching.on_fetch_failure(state, job, attempt, failure.lost, failure.message)


def _check_failure_limits(
    state: State, job: Job, phase: Phase, attempt: Attempt, failure: Failure
) -> None:
    task = phase.tasks[attempt.task]
    if failure.blame == "job":
        job_completion.fail_job(state, job, attempt, failure)
    elif failure.missing and _is_missing_everywhere(state, job, phase, attempt, failure.missing):
        hosts = sorted(job.missing_programs[failure.missing].values())
        more = f" and {len(hosts) - _MAX_LISTED} more" if len(hosts) > _MAX_LISTED else ""
        where = f" (on {', '.join(hosts[:_MAX_LISTED])}{more})"
        error = msgspec.structs.replace(failure, blame="job", message=failure.message + where)
        job_completion.fail_job(state, job, attempt, error)
    elif task.state == "failed":
        if phase.failed > phase.rules.tolerated:
            job_completion.fail_job(state, job, attempt, failure)
            return
        for other in task.running():
            state.kill(other, "the task reached its attempt limit")
        fetching.reply_to_waiting(state, job)


def _is_missing_everywhere(
    state: State, job: Job, phase: Phase, attempt: Attempt, program: str
) -> bool:
    """Return whether to stop looking for an agent that has the program.

    The search ends when all known agents, or `MAX_AGENTS_MISSING` of them, lack it and no attempt
    has succeeded or is running elsewhere.
    """
    lacking = job.missing_programs.get(program, {})
    if phase.commits.chosen_count or any(
        other.agent_id not in lacking for other in phase.live.values()
    ):
        return False
    if len(lacking) >= MAX_AGENTS_MISSING:
        return True
    # After a restart, other agents are unknown until offers arrive.
    knows = attempt.launched_s > state.restored_s
    suitable = suitable_agents(state, phase)
    return knows and suitable is not None and lacking.keys() >= suitable


def _end_without_result(
    state: State, attempt: Attempt, how: EndReason, why: str, failure: Failure | None
) -> None:
    state.write(AttemptEnded(attempt.name, how, why, failure, state.now_s))
    state.revive = True


# --- Output --------------------------------------------------------------------------------------


def emit_commit(state: State, job: Job, kind: Kind, task: int, attempt: str) -> None:
    url = part_url(state, job.spec, kind, attempt, task)
    state.emit(Commit(job.job_id, kind, task, attempt, url))


def _committing(state: State, job_id: str, kind: Kind, task: int) -> tuple[Job, Attempt] | None:
    job = state.jobs.get(job_id)
    if job is None:
        return None
    phase = job.phase(kind)
    number = phase.commits.chosen(task)
    if number is None or phase.commits.confirmed(task):
        return None
    attempt = phase.tasks[task].attempt(number)
    return None if attempt is None else (job, attempt)


def committed(state: State, job_id: str, kind: Kind, task: int) -> None:
    found = _committing(state, job_id, kind, task)
    if found is not None:
        job, attempt = found
        state.write(Committed(attempt.name, state.now_s))
        job_completion.advance(state, job)


def commit_failed(state: State, job_id: str, kind: Kind, task: int, why: str) -> None:
    found = _committing(state, job_id, kind, task)
    if found is None:
        return
    job, attempt = found
    failure = Failure(blame="place", message=f"cannot commit task output: {why}")
    state.write(CommitFailed(attempt.name, failure, state.now_s))
    state.revive = True
    _check_failure_limits(state, job, job.phase(kind), attempt, failure)
    job_completion.advance(state, job)


# --- Recovery ------------------------------------------------------------------------------------


def resume(state: State, job: Job) -> None:
    """Repeat the effects and decisions that the previous tracker may not have completed."""
    if job.active:
        for phase in job.phases():
            _resume(state, job, phase)
    else:
        job_completion.kill_attempts(state, job)
    job_completion.advance(state, job)


def _resume(state: State, job: Job, phase: Phase) -> None:
    for task, number in phase.commits.unconfirmed():
        name = AttemptName(job.job_id, phase.kind, task, number)
        emit_commit(state, job, phase.kind, task, str(name))
    for attempt in list(phase.live.values()):
        if phase.tasks[attempt.task].state != "running":
            state.kill(attempt, "another attempt finished first")
    for found in phase.tasks.values():
        for attempt in found.history:
            if attempt.failure is not None and job.active:
                _check_failure_limits(state, job, phase, attempt, attempt.failure)
