"""Keep the instances of services and system jobs running."""

from __future__ import annotations

import itertools
from collections.abc import Collection
from typing import Final

from frameworks.jobs.core.control import attempts, dependencies, scaling, updates
from frameworks.jobs.core.control.rollout import HasRoom, Rollout
from frameworks.jobs.core.spec.job import SYSTEM
from frameworks.jobs.core.state.records import Attempt, Job, Update, Wait
from frameworks.jobs.core.state.state import State
from mesos_py.model.task_states import TASK_FINISHED
from mesos_py.scheduler.outcomes import is_fault, is_maintenance
from mesos_py.v1.types_pb2 import TaskStatus

# An instance's restart backoff is reset once the instance has been ready for this long.
RESET_BACKOFF_S: Final = 60.0


def reconcile(s: State, job: Job, has_room: HasRoom, find_blocker: scaling.FindBlocker) -> None:
    """Advance the update, stop instances, and set `job.wants` and `job.waits`."""
    _credit_readiness(s, job)
    if job.type == SYSTEM:
        indices = _system_indices(s, job)
    else:
        scaling.stop_surplus(s, job, find_blocker)
        indices = dict.fromkeys(range(job.spec.instances), "")
    if indices is not None:
        _credit_clean_exits(s, job, indices)
        updates.advance(s, job, indices)
    job.wants, job.waits = [], []
    if indices is None:
        return
    update, rollout = job.update, Rollout(s, job, indices, has_room)
    assert update is not None
    _prune_retries(s, job, update, indices)
    if update.promoted:
        rollout.converge(job.current, replace=update.state not in ("halted", "cancelled"))
        return
    if job.stable is not None and not update.fresh:
        rollout.converge(job.stable, replace=False)
    if update.state == "waiting":
        job.waits.append(Wait(0, [(i, i) for i in indices], dependencies.obstacle(s, job)))
    elif update.state != "cancelled":
        rollout.canaries()


def _prune_retries(s: State, job: Job, update: Update, indices: Collection[int]) -> None:
    # During a drain, instances of the stable version may be restarted in the middle of an update,
    # so keep their retries too.
    wanted = job.current.revision, job.stable.revision if job.stable and job.vacating else None
    unwanted = [
        each
        for each in job.retries.values()
        if update.resets_backoff
        or (update.promoted and each.revision not in wanted)
        or (each.index not in indices and each.due_s <= s.now_s)
    ]
    attempts.drop_retries(s, job, unwanted)
    update.resets_backoff = False


def _system_indices(s: State, job: Job) -> dict[int, str] | None:
    """Give each matching agent an index. Instances on inactive agents are left as they are."""
    assert job.update is not None
    version = job.current if job.update.promoted else job.stable or job.current
    if (room := s.watch(version, job, always=True)) is None:
        return None
    task, agents = version.spec.task, room.view.agents
    excluded = {agent.id for agent in room.view if room.exclusion(task, agent)}
    for attempt in job.attempts.values():
        if attempt.agent_id in excluded and job.update.promoted:
            attempts.stop(s, job, attempt, "its agent no longer matches")
    known = {each.agent_id: each.index for each in job.retries.values()}
    known |= {each.agent_id: each.index for each in job.attempts.values()}
    unused = itertools.filterfalse(set(known.values()).__contains__, itertools.count())
    indices = {
        known[agent_id] if agent_id in known else next(unused): agent_id
        for agent_id, agent in agents.items()
        if room.suits_system_jobs(agent) and agent_id not in excluded
    }
    job.matching_agents = len(indices.keys() | {a.index for a in job.attempts.values() if a.ready})
    return indices


def _credit_readiness(s: State, job: Job) -> None:
    stable_s = job.spec.update.stable_s
    for attempt in job.attempts.values():
        if (attempt.proven and not attempt.failures) or not (attempt.ready and attempt.confirmed):
            continue
        if attempt.is_reloading:
            continue
        due_s = attempt.ready_since_s + (RESET_BACKOFF_S if attempt.proven else stable_s)
        if s.now_s < due_s:
            s.wake(job, due_s)
            continue
        if attempt.proven:
            attempt.failures = 0
        elif attempt.failures:
            s.wake(job, attempt.ready_since_s + RESET_BACKOFF_S)
        attempt.proven = True
        job.suspects.pop(attempt.agent_id, None)
        s.save(job, attempt)
        s.journal.seal()


def _credit_clean_exits(s: State, job: Job, indices: Collection[int]) -> None:
    """Advance the update of a Marathon app whose tasks exit with 0 before they count as stable."""
    update, version = job.update, job.current
    if update is None or not update.finished or update.state not in ("rolling", "failed"):
        return
    old = [each for each in job.attempts.values() if each.revision != version.revision]
    for each in old:
        if each.index in update.finished:
            attempts.stop(s, job, each, f"replaced by version {version.number}")
    done = update.finished | {each.index for each in job.attempts.values() if each.counts}
    if indices and not old and done.issuperset(indices):
        version.stable = True
        s.save(job, version)
        updates.enter(s, job, "complete", "")


def on_end(s: State, job: Job, attempt: Attempt, status: TaskStatus) -> None:
    """Handle the end of an attempt that the scheduler was not stopping."""
    if not is_fault(status) or is_maintenance(status):
        attempts.retry(s, job, attempt, attempt.failures)
        return
    job.last_failure = job.ended[-1] | {"version_time": job.version_of(attempt).time_s}
    s.count(job, "failures")
    s.on_crash(job, attempt)
    if not attempt.proven:
        job.suspects[attempt.agent_id] = s.now_s
    delay_s = job.spec.backoff.delay_s(attempt.failures)
    if attempt.revision in (job.current.revision, job.stable and job.stable.revision):
        attempts.retry(s, job, attempt, attempt.failures + 1, delay_s)
    update, task = job.update, job.spec.task
    if update is None or attempt.revision != job.current.revision:
        return
    is_worker = task.compat_env == "marathon" and task.health is None
    if is_worker and update.promoted and status.state == TASK_FINISHED:
        update.finished.add(attempt.index)
    elif update.active:
        update.count_failure(attempt.message, job.spec.update.failures)
        s.save(job, update)
