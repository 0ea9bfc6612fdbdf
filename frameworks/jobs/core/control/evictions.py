"""Remove instances from service discovery before an agent drain or a preemption kills them.

While there is time, `Rollout` moves instances within the limits of the update policy. This module
handles the instances that have not moved by the deadline, and the instances that cannot move.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from frameworks.jobs.core.control import attempts
from frameworks.jobs.core.spec.job import BATCH, SERVICE, SYSTEM
from frameworks.jobs.core.state.records import Attempt, Drain, Job, short_name
from frameworks.jobs.core.state.room import down_s, drain_deadline_s
from frameworks.jobs.core.state.state import State
from mesos_py.cell.view import CellAgent

# The limit on a job's `drain` time when an eviction deadline is near. An instance that has not
# moved leaves service discovery at most about this long before the deadline. `_shorten_drain_times`
# also never cuts a `drain` time below this value.
MAX_LEAD_S: Final = 60.0
# The time allowed for storing a removal from service discovery, or for the master to act on a
# deadline.
MARGIN_S: Final = 1.0
DRAINED: Final = "its agent is being drained"


def needs_notice(job: Job, attempt: Attempt) -> bool:
    """Return whether an agent drain should wait for the scheduler to stop an attempt."""
    return job.type == SERVICE or (job.type == SYSTEM and bool(attempt.ports))


def review(s: State, job: Job) -> None:
    """Act on the drains, maintenance and revocations that affect a service or system job."""
    # A forced drain sends no inverse offer. The scheduler first notices the drain when the agent
    # starts to kill a task.
    is_killed = job.type == SERVICE and any(
        each.dying and not each.stopping for each in job.attempts.values()
    )
    if not (job.vacating or is_killed):
        return
    live = [each for each in job.attempts.values() if not each.lost_s and needs_notice(job, each)]
    for attempt in live:
        _follow_revocation(s, job, attempt)
    if (agents := _agents_of(s, job, live)) is None:
        return
    deadlines = {each: drain_deadline_s(agents.get(each.agent_id)) for each in live}
    drained = {each: at_s for each, at_s in deadlines.items() if at_s < math.inf}
    windows = {each: down_s(agents.get(each.agent_id)) for each in live}
    scheduled = {each: at_s for each, at_s in windows.items() if at_s < math.inf}
    job.vacating = bool(drained or scheduled) or any(each.revocation for each in live)
    for attempt, deadline_s in deadlines.items():
        _follow_drain(s, job, attempt, deadline_s)
    for attempt, deadline_s in drained.items():
        _leave_drained_agent(s, job, attempt, deadline_s)
    if drained:
        # Also shorten the drain times of instances on other agents. Stopping instances count
        # against `surge`, and would delay the moves off the drained agent.
        _shorten_drain_times(s, job, drained if job.stopped else live, drained)
    if scheduled:
        _shorten_drain_times(s, job, scheduled, scheduled)


def _agents_of(s: State, job: Job, live: list[Attempt]) -> dict[str, CellAgent] | None:
    """Return the agents of the attempts by ID, or None until the cell state has arrived."""
    versions = {each.revision: each for each in live}.values()
    rooms = [s.watch(job.version_of(each), job, always=True) for each in versions]
    if not live:
        return {}
    if (room := next((each for each in rooms if each is not None), None)) is None:
        return None
    known = room.view.agents
    return {each.agent_id: known[each.agent_id] for each in live if each.agent_id in known}


def _follow_drain(s: State, job: Job, attempt: Attempt, deadline_s: float) -> None:
    """Set `attempt.is_late` once half of the time until the agent's drain deadline has passed."""
    if attempt.drain is None or attempt.drain.deadline_s != deadline_s:
        attempt.drain = Drain(deadline_s, (s.now.wall_s + deadline_s) / 2)
    attempt.is_late = attempts.is_due(s, job, attempt.drain.halfway_s, MAX_LEAD_S)


def _must_withdraw(s: State, job: Job, attempt: Attempt, deadline_s: float) -> bool:
    """Return whether an attempt must leave service discovery now because of an eviction.

    The attempt leaves early enough for its connections to drain before `deadline_s`. If it is too
    early to leave, set a timer to wake the job.
    """
    drain_s = job.version_of(attempt).spec.drain_s
    if attempt.stopping or attempt.dying or not (attempt.ports or drain_s):
        return False
    return attempts.is_due(s, job, deadline_s - min(drain_s, MAX_LEAD_S) - MARGIN_S, MAX_LEAD_S)


def _leave_drained_agent(s: State, job: Job, attempt: Attempt, deadline_s: float) -> None:
    if attempt.stopping or attempt.dying or not attempt.confirmed:
        return
    if not attempt.ready or _must_withdraw(s, job, attempt, deadline_s):
        attempts.stop(s, job, attempt, DRAINED)
    elif job.type == SYSTEM:
        # Stop system jobs last, because other work on the agent may depend on a system job, such as
        # a proxy.
        if _runs_on(s, attempt.agent_id, SERVICE, BATCH):
            s.wake(job, s.now_s + MARGIN_S)
        else:
            attempts.stop(s, job, attempt, DRAINED)


def _runs_on(s: State, agent_id: str, *types: str) -> bool:
    jobs = (each for each in s.jobs.values() if each.type in types)
    return any(a.agent_id == agent_id for each in jobs for a in each.attempts.values())


def is_still_needed(s: State, job: Job, attempt: Attempt) -> bool:
    """Return whether a drained instance that cannot move must first let other work leave.

    While batch jobs run on the agent, stopping the instance would only lengthen its outage.

    A service that needs this instance, such as the client of a database, could not start elsewhere
    once the instance has stopped. Clients can use a host name without declaring it, so all of the
    owner's services count. If the answer is yes, set a timer to ask again.
    """
    if attempt.ready and _runs_on(s, attempt.agent_id, BATCH):
        s.wake(job, s.now_s + MARGIN_S)
        return True
    if not (attempt.ready and attempt.ports):
        return False
    declared = s.referrers.get(short_name(job.name), {})
    for other in s.jobs.values():
        if other.type != SERVICE or other.spec.task.is_pinned:
            continue
        if (other.current.owner == job.current.owner or other in declared) and any(
            _is_leaving(each, attempt.agent_id) for each in other.attempts.values()
        ):
            s.wake(job, s.now_s + MARGIN_S)
            return True
    return False


def _is_leaving(attempt: Attempt, drained_id: str) -> bool:
    return (attempt.is_drained or attempt.agent_id == drained_id) and not attempt.lost_s


def _shorten_drain_times(
    s: State, job: Job, affected: Iterable[Attempt], deadlines: dict[Attempt, float]
) -> None:
    """Shorten the `drain` times of stopping instances, so that all can move before a deadline.

    The instances in `deadlines` may have to move one at a time. Half of the time until the first
    deadline is therefore divided equally among them. Each instance gets at least MAX_LEAD_S.
    """
    share_s = (min(deadlines.values()) - s.now.wall_s) / (2 * len(deadlines))
    latest_s = s.now_s + max(share_s, MAX_LEAD_S)
    for attempt in affected:
        if attempt.kill_s is not None and attempt.kill_s > latest_s:
            attempt.kill_s = latest_s
            s.wake(job, latest_s)


def _follow_revocation(s: State, job: Job, attempt: Attempt) -> None:
    """Remove a revoked attempt from discovery, or restore it if the revocation is cancelled."""
    if (revocation := attempt.revocation) is None:
        return
    if s.now_s >= revocation.called_off_s:
        attempt.revocation = None
        if attempt.is_revoked:
            attempt.stopping, attempt.kill_s = "", None
            attempt.ready_since_s = s.now_s if attempt.ready else math.inf
            s.save(job, attempt)
            s.journal.seal()
    elif revocation.called_off_s < math.inf:
        s.wake(job, revocation.called_off_s)
    elif attempts.is_due(s, job, revocation.deadline_s + MARGIN_S, MAX_LEAD_S):
        # The deadline has passed, but the master's kill may still be on its way. Keep the instance
        # out of service discovery.
        attempt.revocation = None
        if attempt.is_revoked:
            attempt.kill_s = s.now_s
            s.wake(job)
    elif _must_withdraw(s, job, attempt, revocation.deadline_s):
        attempts.stop(s, job, attempt, attempt.REVOKED + revocation.reason)
