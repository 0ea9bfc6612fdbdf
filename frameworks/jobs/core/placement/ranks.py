"""Rank an owner's jobs, with priority inheritance through job dependencies.

A batch job for which a service waits takes that service's rank. Otherwise a migration would queue
behind batch work that the service itself would overtake.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from frameworks.jobs.core.control import dependencies
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Account, Job, Rank, Version
from frameworks.jobs.core.state.state import State
from mesos_py.model.default_roles import VOLUME_ROLE


def rank_of(job: Job) -> Rank:
    """Return a job's effective `Rank`, which may be inherited from a service that waits for it."""
    return job.inherited or _own_rank(job)


def _own_rank(job: Job) -> Rank:
    return Rank(job.spec.priority, job.type != BATCH)


def inherit(s: State, changed: Iterable[Job]) -> None:
    """Give each batch job the `Rank` of the services that wait for it (priority inheritance).

    Call this before each scheduling round. Jobs whose rank changes are woken.
    """
    s.gated = list(filter(_is_gated, dict.fromkeys((*s.gated, *changed))))
    ranks = dict(_inherited_ranks(s))
    for job in (*s.boosted, *ranks):
        if job.inherited != ranks.get(job) and s.jobs.get(job.name) is job:
            job.inherited = ranks.get(job)
            s.wake(job)
    s.boosted = list(ranks)


def _is_gated(job: Job) -> bool:
    return job.update is not None and job.update.state == "waiting" and bool(job.spec.after)


def _inherited_ranks(s: State) -> Iterator[tuple[Job, Rank]]:
    # Services are handled from the highest rank down, so each job needs only one visit.
    seen: set[Job] = set()
    for service in sorted(s.gated, key=_own_rank, reverse=True):
        rank, queue = _own_rank(service), [service]
        for child in queue:
            for job in _own_jobs(s, child, child.spec.after):
                if job in seen or not _is_awaited(child, job):
                    continue
                seen.add(job)
                queue.append(job)
                if job.type == BATCH and (capped := _capped(s, job, rank)) > _own_rank(job):
                    yield job, capped


def _is_awaited(child: Job, parent: Job) -> bool:
    """Return whether a waiting job depends on a run of the parent, or of the parent's ancestors."""
    if parent.type != BATCH:
        return _is_gated(parent)
    if parent.stopped or (parent.spec.paused and not parent.active_runs):
        return False
    if child.type != BATCH:
        return dependencies.holds_update(parent, child)
    return not child.active_runs or bool(parent.active_runs) or parent.last_result != "succeeded"


def _capped(s: State, job: Job, rank: Rank) -> Rank:
    """Cap an inherited rank, so that a batch job cannot preempt a service that it depends on."""
    needed = _own_jobs(s, job, (*job.spec.after, *(each.job for each in job.current.reads)))
    priorities = [each.spec.priority for each in needed if each.type != BATCH]
    return rank._replace(priority=min([rank.priority, *priorities]))


def describe_split(s: State, version: Version, inherited: Rank | None = None) -> str:
    """Return a warning if different roles keep a service from overtaking its owner's batch jobs.

    Disk cannot be reserved for the role "*", so jobs that create volumes run in VOLUME_ROLE
    instead. An owner's jobs can thus end up in two roles, and the master compares only priorities
    across these roles. At equal priority, a service does not go first.
    """
    spec, roles = version.spec, {"*", VOLUME_ROLE}
    rank = inherited or Rank(spec.priority, spec.type != BATCH)
    across = (e for e in s.frameworks.values() if {e.account.role, version.role} == roles)
    own = (each for each in across if _have_same_owner(each.account, version.account))
    for job in dict.fromkeys(job for each in own for job in each.tasks.values()):
        is_rival = job.type == BATCH and job.spec.name not in (spec.name, *spec.after)
        is_tied = rank.is_service and rank_of(job) == Rank(rank.priority, False)
        if is_rival and is_tied and job.current.role != version.role:
            return (
                f"role: this job in role {version.role!r} has no precedence over your batch job "
                f"{job.name!r} in role {job.current.role!r}, so it may wait for hours on a full "
                f"cluster; give this job a higher priority to preempt the batch job, or write "
                f'role = "{VOLUME_ROLE}" in your other jobs too, which restarts them'
            )
    return ""


def _own_jobs(s: State, job: Job, names: Iterable[str]) -> Iterator[Job]:
    found = filter(None, (naming.referent(s, job.current, name) for name in names))
    return (each for each in found if _have_same_owner(each.current.account, job.current.account))


def _have_same_owner(one: Account, other: Account) -> bool:
    return one.owner == other.owner and (one.owner is not None or one.user == other.user)
