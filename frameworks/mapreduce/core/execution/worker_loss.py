"""Handling of lost agents and workers."""

from __future__ import annotations

from frameworks.common.attempts import EndReason
from frameworks.mapreduce.core.execution import fetching, job_completion, results
from frameworks.mapreduce.core.state.cluster import Worker
from frameworks.mapreduce.core.state.journal import AttemptEnded, WorkerGone
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.core.state.tasks import Attempt
from frameworks.mapreduce.model.work import Failure


def agent_lost(state: State, agent_id: str) -> None:
    """Mark an agent's attempts and map outputs as lost, and drop the agent."""
    why = f"agent {state.cluster.hostname(agent_id)} was lost"
    for job in list(state.jobs.values()):
        matching = [attempt for attempt in job.live() if attempt.agent_id == agent_id]
        for attempt in matching:
            how: EndReason = "killed" if attempt.kill_reason else "lost"
            state.write(AttemptEnded(attempt.name, how, why, None, state.now_s))
            state.revive = True
        gone = [output.attempt for output in job.outputs.on_agent(agent_id)] if job.active else []
        if gone:
            fetching.mark_outputs_lost(state, job, gone, why, fetch=False)
        if matching or gone:
            job_completion.advance(state, job)
    worker = state.cluster.worker_of(agent_id)
    if worker is not None:
        state.write(WorkerGone(agent_id, worker.worker_id, state.now_s))
    state.cluster.drop(agent_id)


def worker_lost(state: State, agent_id: str, worker_id: str, why: str) -> None:
    """Fail a lost worker's attempts, so that a task that crashes workers is not retried forever."""
    worker = state.cluster.worker_of(agent_id)
    if worker is None or worker.worker_id != worker_id:
        return
    matching = attempts_of(state, worker)
    state.write(WorkerGone(agent_id, worker_id, state.now_s))
    for attempt in matching:
        job = state.jobs[attempt.job_id]
        if state.attempt(attempt.name) is not attempt:
            continue
        if attempt.kill_reason:
            ended = AttemptEnded(attempt.name, "killed", attempt.kill_reason, None, state.now_s)
            state.write(ended)
        else:
            failure = Failure(blame="place", message=f"the worker exited: {why}")
            results.failed(state, attempt, failure)
        job_completion.advance(state, job)


def attempts_of(state: State, worker: Worker) -> list[Attempt]:
    found = [state.attempt(name) for name in sorted(worker.running)]
    return [attempt for attempt in found if attempt is not None]
