"""Starvation avoidance for jobs with large tasks.

Small tasks can consume resources as fast as they are freed, so a large task never fits. When the
next job in line has nothing running, one agent is held for it: no other job launches there. The
hold expires, because running tasks may be slow or another framework may take the freed resources.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from frameworks.mapreduce.core.jobs import Job, Phase
from frameworks.mapreduce.core.offer_pool import Place, may_have_worker
from frameworks.mapreduce.core.state import Hold, State
from mesos_py.resources import Resources

# Offer filter duration for the held agent.
OFFERED_S: Final = 1.0
# Number of jobs at the head of the queue to check in each round.
_LOOK: Final = 8


def choose(state: State, places: Sequence[Place], ready: Iterable[int]) -> None:
    """Update the hold at the start of an offer round.

    `ready` lists jobs with launchable tasks in scheduling order. The scan stops at a job with
    running tasks, since neither it nor later jobs are starving. It also stops at a job that fits an
    offer, except under fair sharing, where idle jobs tie and the oldest would always win.
    """
    _let_go(state)
    fair = state.options.order == "fair"
    for number in islice(ready, _LOOK):
        job = state.current[number]
        phase = _waiting(job)
        if phase.live:
            phase.cramped_s = None
            break
        if any(place.fits(phase) for place in places):
            if not fair:
                break
            if phase.waiting.only_near and job.delay.allowed(state.now_s) == "host":
                # The job is waiting for locality, not starving.
                phase.cramped_s = None
                continue
        if phase.cramped_s is None:
            phase.cramped_s = state.now_s
        elif state.hold is None and state.now_s - phase.cramped_s >= state.options.hold_after_s:
            _hold(state, job, phase, places)
    if state.hold is not None:
        held = state.hold.agent_id
        for place in places:
            if place.agent.agent_id == held:
                place.later(OFFERED_S)


def is_kept(state: State, place: Place, job: Job) -> bool:
    """Return whether the agent is held for a different job."""
    hold = state.hold
    return hold is not None and place.agent.agent_id == hold.agent_id and job.number != hold.job


def started(state: State, job: Job, phase: Phase) -> None:
    """Clear the job's starvation timer and hold after it launches an attempt."""
    phase.cramped_s = None
    if state.hold is not None and state.hold.job == job.number:
        state.hold = None


def _waiting(job: Job) -> Phase:
    return job.maps if job.maps.waiting.count else job.reduces


def _let_go(state: State) -> None:
    """Release the hold if it expired, its agent is gone or its job has no pending tasks."""
    hold = state.hold
    if hold is None:
        return
    job = state.current.get(hold.job)
    phase = None if job is None or not job.active else _waiting(job)
    if phase is None or not phase.waiting.count or hold.agent_id not in state.cluster.agents:
        state.hold = None
    elif state.now_s - hold.since_s >= state.options.hold_s:
        state.hold = None
        # Wait the full delay before holding an agent again.
        phase.cramped_s = state.now_s


def _hold(state: State, job: Job, phase: Phase, places: Sequence[Place]) -> None:
    """Hold the agent with the fewest running attempts among those that could fit the task."""
    found: list[tuple[int, str]] = []
    for place in places:
        agent_id = place.agent.agent_id
        excluded = any(one.excluded(agent_id, state.now_s) for one in (job.blame, state.blame))
        if excluded or place.max_task_s is not None or not may_have_worker(state, place):
            continue
        running = _needs_there(state, place)
        if sum(running, place.room).contains(phase.rules.needs):
            found.append((len(running), agent_id))
    if found:
        state.hold = Hold(job.number, min(found)[1], state.now_s)


def _needs_there(state: State, place: Place) -> list[Resources]:
    """Return the resources of each attempt running on the agent."""
    worker = place.agent.worker
    names = sorted(worker.running) if worker is not None else []
    attempts = [attempt for name in names if (attempt := state.attempt(name)) is not None]
    return [state.jobs[one.job_id].phase(one.kind).rules.needs for one in attempts]
