"""State transitions for journal records, shared by live operation and replay.

These functions make no decisions and emit no effects. The code that writes a record does that.
"""

from __future__ import annotations

from functools import singledispatch

from frameworks.common.exclusion import ExclusionList
from frameworks.mapreduce.core.state.cluster import Cluster
from frameworks.mapreduce.core.state.job_options import parse_job_options
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.journal import (
    AttemptEnded,
    CommitChosen,
    CommitFailed,
    Committed,
    JobEnded,
    Launched,
    MapOutputKept,
    OutputFailed,
    OutputsLost,
    Record,
    Stopping,
    Submitted,
    WorkerGone,
)
from frameworks.mapreduce.core.state.options import Options
from frameworks.mapreduce.core.state.tasks import Attempt, Task
from frameworks.mapreduce.model.ids import AttemptName, parse_attempt
from frameworks.mapreduce.model.work import Counters, Failure
from mesos_py.errors import InvalidValue

# A reduce's fetch failures count only after this multiple of its attempt limit.
FETCH_FAILURE_FACTOR = 3


class JournaledState:
    """The state that can be rebuilt from the journal.

    `jobs` holds all jobs by id, in submission order. `current` holds unfinished jobs by number.
    """

    def __init__(self, cluster: Cluster, blame: ExclusionList, options: Options) -> None:
        self.cluster = cluster
        self.blame = blame
        self.options = options
        self.jobs: dict[str, Job] = {}
        self.current: dict[int, Job] = {}
        self.submitted = 0


def apply(state: JournaledState, record: Record) -> None:
    """Apply a record to the state. Raises InvalidValue if it contradicts earlier records."""
    _apply(record, state)


@singledispatch
def _apply(record: Record, state: JournaledState) -> None:
    raise InvalidValue("journal", type(record).__name__, "is not a known record type")


@_apply.register
def _(record: Submitted, state: JournaledState) -> None:
    spec = record.spec
    if spec.job_id in state.jobs:
        raise InvalidValue("journal.submitted", spec.job_id, "was submitted twice")
    rules = parse_job_options(spec.conf, len(record.splits))
    state.submitted += 1
    job = Job(state.submitted, spec, record.splits, rules, state.options.exclude_s)
    job.submitted_s = record.at_s
    state.jobs[spec.job_id] = state.current[job.number] = job


@_apply.register
def _(record: Launched, state: JournaledState) -> None:
    job, phase, task, name = _lookup(state, record.attempt)
    attempt = Attempt(record.attempt, job.job_id, name.kind, name.task, name.attempt, record.at_s)
    attempt.agent_id = record.agent_id
    attempt.hostname = record.hostname
    attempt.worker_id = record.worker_id
    attempt.level = record.level
    attempt.twin = record.twin
    task.attempts.seen(name.attempt, record.agent_id)
    task.history.append(attempt)
    task.state = "running"
    phase.waiting.take(name.task)
    phase.live[attempt.name] = attempt
    phase.launched += 1
    phase.speculative_count += record.twin
    if phase.hosts(name.task):
        phase.levels[record.level] += 1
    job.held_milli += phase.rules.needs.scalars["cpus"]
    job.agents.add(record.agent_id)
    if job.state == "waiting":
        job.state, job.started_s = "running", record.at_s
    worker = state.cluster.register_worker(
        record.agent_id, record.hostname, record.worker_id, record.at_s
    )
    if not worker.running:
        # Idle workers send no heartbeats, so the timeout starts now.
        worker.last_message_s = record.at_s
    worker.running.add(attempt.name)
    worker.jobs.add(job.job_id)


@_apply.register
def _(record: AttemptEnded, state: JournaledState) -> None:
    job, phase, task, name = _lookup(state, record.attempt)
    attempt = _end_attempt(state, job, phase, task, name, record.at_s)
    attempt.state = record.how
    attempt.why = record.why
    attempt.failure = record.failure
    phase.ended[record.how] += 1
    if record.how == "failed" and record.failure is not None:
        _count_failure(state, job, phase, task, attempt, record.failure)
    else:
        task.attempts.ended(name.attempt, record.how)
    _requeue_or_fail(job, phase, task)


@_apply.register
def _(record: MapOutputKept, state: JournaledState) -> None:
    job, phase, task, name = _lookup(state, record.attempt)
    attempt = _end_attempt(state, job, phase, task, name, record.at_s)
    attempt.state = "done"
    attempt.progress = 1.0
    task.attempts.ended(name.attempt, None)
    if not phase.commits.choose(name.task, name.attempt):
        raise InvalidValue("journal.output", record.attempt, "another attempt finished first")
    phase.commits.confirm(name.task, name.attempt)
    phase.avoidance.succeeded(task.number, attempt.agent_id)
    phase.durations.append((attempt.agent_id, attempt.ended_s - attempt.launched_s))
    task.state = "done"
    phase.waiting.take(name.task)
    job.missing.discard(name.task)
    job.outputs.add(name.task, attempt.name, attempt.agent_id, record.done)
    _count(job, task, record.done.counters)


@_apply.register
def _(record: OutputsLost, state: JournaledState) -> None:
    for lost in record.attempts:
        job, phase, task, name = _lookup(state, lost)
        if not phase.commits.void(name.task, name.attempt):
            continue
        phase.lost_outputs += 1
        task.fetch_failures += record.fetch
        attempt = task.attempt(name.attempt)
        if attempt is not None:
            attempt.why = record.why
        job.outputs.lose(name.task)
        if task.attempts.running:
            task.state = "running"
        elif job.outputs_needed:
            task.state = "waiting"
            phase.waiting.add(name.task, first=True)
        else:
            task.state = "waiting"
            job.missing.add(name.task)


@_apply.register
def _(record: CommitChosen, state: JournaledState) -> None:
    job, phase, task, name = _lookup(state, record.attempt)
    attempt = _end_attempt(state, job, phase, task, name, record.at_s)
    attempt.state = "committing"
    attempt.progress = 1.0
    task.attempts.ended(name.attempt, None)
    if not phase.commits.choose(name.task, name.attempt):
        raise InvalidValue("journal.commit", record.attempt, "another attempt finished first")
    phase.avoidance.succeeded(task.number, attempt.agent_id)
    phase.durations.append((attempt.agent_id, attempt.ended_s - attempt.launched_s))
    task.state = "committing"
    phase.waiting.take(name.task)
    _count(job, task, record.counters)
    if phase is job.reduces and not job.outputs_needed:
        job.missing.update(job.maps.waiting.drain())


@_apply.register
def _(record: Committed, state: JournaledState) -> None:
    _job, phase, task, name = _lookup(state, record.attempt)
    phase.commits.confirm(name.task, name.attempt)
    task.state = "done"
    attempt = task.attempt(name.attempt)
    if attempt is not None:
        attempt.state = "done"


@_apply.register
def _(record: CommitFailed, state: JournaledState) -> None:
    job, phase, task, name = _lookup(state, record.attempt)
    attempt = task.attempt(name.attempt)
    if attempt is None or not phase.commits.void(name.task, name.attempt):
        raise InvalidValue("journal.commit_failed", record.attempt, "has no pending commit")
    attempt.state = "failed"
    attempt.why, attempt.failure = record.failure.message, record.failure
    phase.ended["failed"] += 1
    task.attempts.seen(name.attempt, attempt.agent_id)
    _count_failure(state, job, phase, task, attempt, record.failure)
    _requeue_or_fail(job, phase, task)


@_apply.register
def _(record: Stopping, state: JournaledState) -> None:
    job = _job(state, record.job_id)
    if not job.active:
        raise InvalidValue("journal.stopping", record.job_id, "was already stopped")
    job.state = "stopping"
    job.outcome = record.outcome
    job.why, job.failure, job.failed_attempt = record.why, record.failure, record.attempt
    job.stopping_s = record.at_s
    job.missing.clear()
    for phase in job.phases():
        phase.waiting.clear()
        phase.stragglers.clear()


@_apply.register
def _(record: OutputFailed, state: JournaledState) -> None:
    job = _job(state, record.job_id)
    job.outcome = "failed"
    job.why, job.failure = record.failure.message, record.failure


@_apply.register
def _(record: JobEnded, state: JournaledState) -> None:
    job = _job(state, record.job_id)
    job.state = job.outcome
    job.ended_s = record.at_s
    job.outputs.clear()
    job.troubles.clear()
    state.current.pop(job.number, None)
    for worker in state.cluster.workers():
        if job.job_id in worker.jobs:
            worker.jobs.discard(job.job_id)
            worker.schedule_purge(job.job_id, record.at_s)


@_apply.register
def _(record: WorkerGone, state: JournaledState) -> None:
    state.cluster.worker_gone(record.agent_id, record.worker_id)


# --- Helpers -------------------------------------------------------------------------------------


def _job(state: JournaledState, job_id: str) -> Job:
    job = state.jobs.get(job_id)
    if job is None:
        raise InvalidValue("journal.job", job_id, "was not submitted")
    return job


def _lookup(state: JournaledState, attempt: str) -> tuple[Job, Phase, Task, AttemptName]:
    name = parse_attempt(attempt)
    if name is None:
        raise InvalidValue("journal.attempt", attempt, "is not a valid attempt id")
    job = _job(state, name.job_id)
    phase = job.phase(name.kind)
    if name.task >= phase.total:
        raise InvalidValue("journal.attempt", attempt, f"the job has only {phase.total} such tasks")
    return job, phase, phase.task(name.task), name


def _end_attempt(
    state: JournaledState, job: Job, phase: Phase, task: Task, name: AttemptName, at_s: float
) -> Attempt:
    attempt = phase.live.pop(str(name), None)
    if attempt is None:
        raise InvalidValue("journal.attempt", str(name), "is not running")
    attempt.ended_s = at_s
    attempt.counters = {}
    if name.task in phase.stragglers:
        phase.stragglers.remove(name.task)
    job.held_milli -= phase.rules.needs.scalars["cpus"]
    worker = state.cluster.worker_of(attempt.agent_id)
    if worker is not None and attempt.name in worker.running:
        worker.running.discard(attempt.name)
        if not worker.running:
            worker.idle_since_s = at_s
    return attempt


def _count_failure(
    state: JournaledState, job: Job, phase: Phase, task: Task, attempt: Attempt, failure: Failure
) -> None:
    """Count a failure against the task and, depending on its cause, the agent."""
    fetch = failure.blame == "fetch"
    task.fetch_failures += fetch
    tolerated = fetch and task.fetch_failures < FETCH_FAILURE_FACTOR * phase.rules.limit
    task.attempts.ended(attempt.number, "failed", counts=not tolerated)
    phase.avoidance.failed(task.number, attempt.agent_id, attempt.ended_s)
    if failure.missing:
        job.missing_programs.setdefault(failure.missing, {})[attempt.agent_id] = attempt.hostname
    if failure.blame in ("place", "program", "fetch"):
        job.blame.failed(attempt.agent_id, attempt.ended_s)
    if failure.blame == "place":
        state.blame.failed(attempt.agent_id, attempt.ended_s)


def _requeue_or_fail(job: Job, phase: Phase, task: Task) -> None:
    """Requeue or fail a task after an attempt ends without a result."""
    number = task.number
    if phase.commits.chosen(number) is not None:
        return
    if task.attempts.failures >= phase.rules.limit:
        if task.state != "failed":
            task.state = "failed"
            phase.failed += 1
            phase.waiting.take(number)
            if phase.kind == "map" and job.spec.reduces:
                job.outputs.add_empty(number)
        return
    if task.attempts.running:
        task.state = "running"
        return
    task.state = "waiting"
    if not job.active:
        return
    if phase.kind == "map" and job.spec.reduces and not job.outputs_needed:
        job.missing.add(number)
    elif task.attempts.failed_on:
        phase.waiting.add_retry(number)
    else:
        phase.waiting.add(number, first=True)
    if phase.kind == "reduce":
        _requeue_missing_maps(job)


def _requeue_missing_maps(job: Job) -> None:
    for number in sorted(job.missing):
        job.maps.waiting.add(number, first=True)
    job.missing.clear()


def _count(job: Job, task: Task, counters: Counters) -> None:
    """Add a task's counters to the job once, even if the task is rerun."""
    if not task.counted:
        task.counted = True
        job.count(counters)
