"""Periodic checks: speculation, reduce preemption, and idle or unresponsive workers."""

from __future__ import annotations

from typing import Final

from frameworks.common import speculation
from frameworks.mapreduce.core.allocation import needs
from frameworks.mapreduce.core.allocation.placement import is_excluded
from frameworks.mapreduce.core.allocation.retries import (
    avoided_by_retries,
)
from frameworks.mapreduce.core.execution import job_completion, worker_loss
from frameworks.mapreduce.core.state.cluster import RECENT_S, Worker
from frameworks.mapreduce.core.state.effects import ReleaseWorker, Send
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.journal import WorkerGone
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.core.state.tasks import Attempt
from frameworks.mapreduce.model.messages import PurgeJob

# Tick interval while there are jobs or workers.
TICK_S: Final = 1.0
# Retry limit and interval for job cleanup requests to a worker.
_PURGE_TRIES: Final = 10
_PURGE_INTERVAL_S: Final = 2.0
# Drop agents that have no worker and have made no offer for this long.
_FORGET_AGENT_S: Final = 60 * RECENT_S


def tick(state: State) -> float | None:
    for job in list(state.current.values()):
        job_completion.finish(state, job)
        if job.active:
            _preempt_reduces(state, job)
            needs.start_locality_wait(state, job)
    if state.connected and state.now_s - state.speculated_s >= state.options.speculate_s:
        state.speculated_s = state.now_s
        for job in state.current.values():
            if job.active:
                _speculate(state, job)
    _expire(state)
    for worker in list(state.cluster.workers()):
        _check_worker(state, worker)
    if state.current or state.cluster.worker_count():
        return state.now_s + TICK_S
    return None


# --- Speculation ---------------------------------------------------------------------------------


def reset_stall_timers(state: State) -> None:
    """Restart stall timers, so that time disconnected from the master does not count."""
    state.speculated_s = state.now_s
    for job in state.current.values():
        for attempt in job.live():
            attempt.progressed_s = state.now_s


def _speculate(state: State, job: Job) -> None:
    for phase in job.phases():
        before = phase.stragglers
        if phase is job.reduces and not job.maps.settled:
            # Reduces are waiting for maps, so a speculative attempt would be no faster.
            for attempt in phase.live.values():
                attempt.progressed_s = state.now_s
            phase.stragglers = []
        else:
            phase.stragglers = _stragglers(state, phase)
        if not set(phase.stragglers).issubset(before):
            state.revive = True


def _stragglers(state: State, phase: Phase) -> list[int]:
    if not phase.rules.speculative or phase.waiting.count or not phase.live:
        return []
    alone: list[speculation.AttemptProgress] = []
    speculative = 0
    for attempt in phase.live.values():
        if len(phase.tasks[attempt.task].attempts.running) > 1:
            speculative += attempt.twin
        elif not attempt.kill_reason and attempt.started_s:
            now_s, progress = state.now_s, attempt.progress
            ran_s, still_s = attempt.ran_s(now_s), attempt.still_s(now_s)
            alone.append(speculation.AttemptProgress(attempt.task, progress, ran_s, still_s))
    maximum = (
        speculation.max_speculative(len(phase.live) - speculative, state.options.speculative_share)
        - speculative
    )
    if maximum <= 0:
        return []
    times = [took_s for _agent, took_s in phase.durations]
    phase.slow_agents = speculation.slow_agents(phase.durations)
    return speculation.stragglers(alone, times, state.options.speculate_after_s)[:maximum]


# --- Reduce preemption ---------------------------------------------------------------------------


def _preempt_reduces(state: State, job: Job) -> None:
    """Kill reduces that starve the maps they depend on. This does not count as a failure."""
    reduces = [attempt for attempt in job.reduces.live.values() if not attempt.kill_reason]
    if not job.maps.waiting.count or job.maps.live or not reduces:
        job.starved_since_s = None
        return
    if job.starved_since_s is None:
        job.starved_since_s = state.now_s
    rules = job.rules
    timeout_s = state.options.preempt_s + rules.wait_host_s + rules.wait_rack_s
    if state.now_s - job.starved_since_s >= timeout_s:
        job.starved_since_s = None
        for attempt in _choose_victims(state, job, reduces):
            state.kill(attempt, "preempted to free resources for pending maps")


def _choose_victims(state: State, job: Job, reduces: list[Attempt]) -> list[Attempt]:
    """Choose the newest reduces on one agent that free enough resources for a map."""
    avoided = avoided_by_retries(state, job, job.maps)
    useful = [one for one in reduces if not is_excluded(state, job, one.agent_id)] or reduces
    useful = [one for one in useful if one.agent_id not in avoided] or useful
    wanted, freed = job.rules.maps.needs.scalars, job.rules.reduces.needs.scalars
    count = max(-(-wanted[name] // freed[name]) for name in wanted)
    by_agent: dict[str, list[Attempt]] = {}
    for attempt in sorted(useful, key=lambda one: (-one.launched_s, one.name)):
        by_agent.setdefault(attempt.agent_id, []).append(attempt)
    enough = [matching for matching in by_agent.values() if len(matching) >= count]
    # If no agent has enough reduces, its free resources may cover the difference.
    chosen = enough[0] if enough else max(by_agent.values(), key=len)
    return chosen[:count]


# --- Agents and workers --------------------------------------------------------------------------


def _expire(state: State) -> None:
    expired = state.blame.expire(state.now_s)
    for job in state.current.values():
        expired = job.blame.expire(state.now_s) or expired
    state.revive = state.revive or expired
    for agent in list(state.cluster.agents.values()):
        if agent.worker is None and state.now_s - agent.seen_s > _FORGET_AGENT_S:
            state.cluster.drop(agent.agent_id)


def _check_worker(state: State, worker: Worker) -> None:
    _send_purges(state, worker)
    now_s, options = state.now_s, state.options
    if worker.running:
        if state.connected and now_s - worker.last_message_s > options.heartbeat_timeout_s:
            why = f"no heartbeat for {options.heartbeat_timeout_s:g} s"
            worker_loss.worker_lost(state, worker.agent_id, worker.worker_id, why)
            state.emit(ReleaseWorker(worker.agent_id, worker.worker_id))
        return
    idle = now_s - worker.idle_since_s >= options.idle_s
    if idle and not worker.pending_purges and not _is_needed(state, worker):
        state.write(WorkerGone(worker.agent_id, worker.worker_id, now_s))
        state.emit(ReleaseWorker(worker.agent_id, worker.worker_id))
        # `max_workers` may now allow a worker on another agent.
        state.revive = True


def _send_purges(state: State, worker: Worker) -> None:
    """Send or retry the worker's due job cleanup requests."""
    for job_id, purge in list(worker.pending_purges.items()):
        if state.now_s < purge.next_s:
            continue
        if purge.tries == _PURGE_TRIES:
            del worker.pending_purges[job_id]
            continue
        purge.tries += 1
        purge.next_s = state.now_s + _PURGE_INTERVAL_S
        state.emit(Send(worker.agent_id, worker.worker_id, PurgeJob(job_id)))


def _is_needed(state: State, worker: Worker) -> bool:
    """Return whether to keep an idle worker so that it can delete its map outputs later.

    The agent can serve and delete them too, so unconfirmed workers are not kept, nor is any worker
    at the `max_workers` limit.
    """
    maximum = state.options.max_workers
    if not worker.confirmed or (maximum is not None and state.cluster.worker_count() >= maximum):
        return False
    for job_id in worker.jobs:
        job = state.jobs.get(job_id)
        if job is not None and not job.ended and job.outputs.on_agent(worker.agent_id):
            return True
    return False
