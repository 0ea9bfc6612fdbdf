"""Starvation avoidance for jobs with large tasks.

Small tasks can consume resources as fast as they are freed, so a large task never fits. When the
next job in line has nothing running, one agent is held for it: no other job launches there. The
hold expires, because running tasks may be slow or another framework may take the freed resources.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from frameworks.mapreduce.core.allocation.offer_pool import OfferPool, may_have_worker
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.scheduler_state import Hold, State
from mesos_py.resources import Resources

# Offer filter duration for the held agent.
REOFFER_S: Final = 1.0
# Number of jobs at the head of the queue to check in each round.
_MAX_JOBS_CHECKED: Final = 8


def choose(state: State, pools: Sequence[OfferPool], ready: Iterable[int]) -> None:
    """Update the hold at the start of an offer round.

    `ready` lists jobs with launchable tasks in scheduling order. The scan stops at a job with
    running tasks, since neither it nor later jobs are starving. It also stops at a job that fits an
    offer, except under fair sharing, where idle jobs tie and the oldest would always win.
    """
    _release_if_stale(state)
    fair = state.options.order == "fair"
    for number in islice(ready, _MAX_JOBS_CHECKED):
        job = state.current[number]
        phase = _pending_phase(job)
        if phase.live:
            phase.blocked_since_s = None
            break
        if any(pool.fits(phase) for pool in pools):
            if not fair:
                break
            if phase.waiting.all_prefer_locality and job.delay.allowed(state.now_s) == "host":
                # The job is waiting for locality, not starving.
                phase.blocked_since_s = None
                continue
        if phase.blocked_since_s is None:
            phase.blocked_since_s = state.now_s
        elif (
            state.hold is None and state.now_s - phase.blocked_since_s >= state.options.hold_after_s
        ):
            _hold(state, job, phase, pools)
    if state.hold is not None:
        held = state.hold.agent_id
        for pool in pools:
            if pool.agent.agent_id == held:
                pool.reoffer_within(REOFFER_S)


def is_held_for_other(state: State, pool: OfferPool, job: Job) -> bool:
    """Return whether the agent is held for a different job."""
    hold = state.hold
    return hold is not None and pool.agent.agent_id == hold.agent_id and job.number != hold.job


def started(state: State, job: Job, phase: Phase) -> None:
    """Clear the job's starvation timer and hold after it launches an attempt."""
    phase.blocked_since_s = None
    if state.hold is not None and state.hold.job == job.number:
        state.hold = None


def _pending_phase(job: Job) -> Phase:
    return job.maps if job.maps.waiting.count else job.reduces


def _release_if_stale(state: State) -> None:
    """Release the hold if it expired, its agent is gone or its job has no pending tasks."""
    hold = state.hold
    if hold is None:
        return
    job = state.current.get(hold.job)
    phase = None if job is None or not job.active else _pending_phase(job)
    if phase is None or not phase.waiting.count or hold.agent_id not in state.cluster.agents:
        state.hold = None
    elif state.now_s - hold.since_s >= state.options.hold_s:
        state.hold = None
        # Wait the full delay before holding an agent again.
        phase.blocked_since_s = state.now_s


def _hold(state: State, job: Job, phase: Phase, pools: Sequence[OfferPool]) -> None:
    """Hold the agent with the fewest running attempts among those that could fit the task."""
    found: list[tuple[int, str]] = []
    for pool in pools:
        agent_id = pool.agent.agent_id
        excluded = any(one.excluded(agent_id, state.now_s) for one in (job.blame, state.blame))
        if excluded or pool.max_task_s is not None or not may_have_worker(state, pool):
            continue
        running = _running_resources(state, pool)
        if sum(running, pool.available).contains(phase.rules.needs):
            found.append((len(running), agent_id))
    if found:
        state.hold = Hold(job.number, min(found)[1], state.now_s)


def _running_resources(state: State, pool: OfferPool) -> list[Resources]:
    """Return the resources of each attempt running on the agent."""
    worker = pool.agent.worker
    names = sorted(worker.running) if worker is not None else []
    attempts = [attempt for name in names if (attempt := state.attempt(name)) is not None]
    return [state.jobs[one.job_id].phase(one.kind).rules.needs for one in attempts]
