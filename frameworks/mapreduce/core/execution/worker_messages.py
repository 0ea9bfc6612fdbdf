"""Handling of progress, shuffle and cleanup messages from workers."""

from __future__ import annotations

from frameworks.mapreduce.core.execution import fetching, results
from frameworks.mapreduce.core.state.effects import KillAttempt
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.model.messages import (
    AttemptReport,
    FetchFailed,
    FromWorker,
    GetMapOutputs,
    JobPurged,
    Progress,
)
from frameworks.mapreduce.model.work import Failure


def handle(state: State, agent_id: str, message: FromWorker) -> None:
    worker = state.cluster.worker_of(agent_id)
    if worker is not None:
        worker.last_message_s = state.now_s
        worker.confirmed = True
    if isinstance(message, Progress):
        for name, running in message.attempts.items():
            _on_progress(state, name, running)
    elif isinstance(message, JobPurged):
        if worker is not None:
            worker.pending_purges.pop(message.job_id, None)
    elif isinstance(message, (GetMapOutputs, FetchFailed)):
        _on_shuffle_message(state, message)


def _on_progress(state: State, name: str, running: AttemptReport) -> None:
    attempt = state.attempt(name)
    if attempt is None:
        results.kill_unknown(state, name)
        return
    if not attempt.started_s:
        attempt.started_s = state.now_s
        attempt.state = "running"
    progress = min(1.0, max(0.0, running.progress))
    if progress > attempt.progress or running.counters != attempt.counters:
        attempt.progressed_s = state.now_s
    attempt.progress = progress
    attempt.phase = running.phase
    attempt.status = running.status
    attempt.counters = running.counters


def _on_shuffle_message(state: State, message: GetMapOutputs | FetchFailed) -> None:
    attempt = state.attempt(message.attempt)
    if attempt is None:
        results.kill_unknown(state, message.attempt)
        return
    if attempt.kind != "reduce":
        return
    if isinstance(message, GetMapOutputs):
        fetching.on_output_request(state, attempt, message)
        return
    job = state.jobs[attempt.job_id]
    at_fault = fetching.on_fetch_failure(state, job, attempt, message.lost, message.why)
    if at_fault and state.attempt(attempt.name) is attempt and job.active:
        why = f"only this reduce cannot fetch map outputs: {message.why}"
        results.failed(state, attempt, Failure(blame="fetch", message=why, lost=()))
        state.emit(KillAttempt(attempt.name))
