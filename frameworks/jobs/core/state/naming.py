"""Look up jobs by name, when several owners use the same name.

`Job.name` is unique and never changes. If Ann already has the job `db`, Bob's `db` is stored as
`db@bob`. Both jobs have the *short name* `db`, which is the name in their job files. A short name
means the owner's own job first. `db@ann` and `db@bob` mean the same job to everybody.
"""

from __future__ import annotations

from frameworks.jobs.core.state.records import Job, Version, short_name
from frameworks.jobs.core.state.state import State
from mesos_py.security.authorization.actions import Action


def qualified(name: str, owner: str | None) -> str:
    """Return NAME@OWNER for a short name. OWNER is empty for a job without an owner."""
    return f"{name}@{owner or ''}"


def lookup(s: State, principal: str | None, name: str) -> Job | None:
    """Return the job that a principal means by a name, without checking permissions."""
    short, at, owner = name.partition("@")
    job = s.jobs.get(name if at else qualified(name, principal)) or s.jobs.get(short)
    # A new job has no version, and thus no owner, while its first version is being installed.
    if job is None or not job.versions:
        return None
    return None if at and (job.current.owner or "") != owner else job


def name_for(s: State, principal: str | None, job: Job) -> str:
    """Return a job's name, with its owner if the principal's own job would hide that name."""
    is_hidden = job.name == short_name(job.name) and qualified(job.name, principal) in s.jobs
    return qualified(job.name, job.current.owner) if is_hidden else job.name


def job_of(s: State, version: Version) -> Job | None:
    """Return the job that a version defines, or None if the job is not stored yet."""
    job = lookup(s, version.owner, version.spec.name)
    if job is None:
        return None
    # A job without an owner gets one with a later version.
    return job if version.owner is None or job.current.owner in (None, version.owner) else None


def referent(s: State, version: Version, name: str) -> Job | None:
    """Return the job that a name in a version's `after` or templates means."""
    found = lookup(s, version.owner, name)
    if found is not None and found.current.owner == version.owner:
        return found
    owner = _bound_owner(s, version, name)
    return found if owner is None else lookup(s, None, qualified(name, owner))


def will_refer(s: State, version: Version, name: str, new: Version) -> bool:
    """Return whether a version's reference will mean the job of `new`, once `new` is installed."""
    if name != new.spec.name:
        return name == qualified(new.spec.name, new.owner)
    if version.owner == new.owner:
        return True
    if (found := referent(s, version, name)) is not None:
        return found is job_of(s, new)
    return _bound_owner(s, version, name) in (None, new.owner)


def _bound_owner(s: State, version: Version, name: str) -> str | None:
    job = job_of(s, version)
    return job.bound_owners.get(name) if job and job.bound_owners else None


def add(s: State, job: Job) -> None:
    """Register a job, and wake the jobs whose references may now mean this job."""
    if job.name not in s.jobs:
        s.jobs[job.name] = job
        s.dirty.update(s.referrers.get(short_name(job.name), {}))


def release(s: State, job: Job) -> None:
    """Bind the references to a job to the job's owner, before the job is deleted.

    Otherwise another owner could take the free name, and receive the traffic of the referring jobs
    or trigger their runs.
    """
    for name, referrers in list(s.referrers.items()):
        referrers.pop(job, None)
        if not referrers:
            del s.referrers[name]
    name, owner = short_name(job.name), job.current.owner
    if owner is None:
        return
    for other in s.referrers.get(name, ()):
        used = {each for version in other.versions.values() for each in version.references}
        is_visible = s.owner_of(other.current).may(Action.VIEW_FRAMEWORKS, job.current.user)
        if is_visible and name in used and referent(s, other.current, name) is job:
            bound = (other.bound_owners or {}) | {name: owner}
            other.bound_owners = {key: each for key, each in bound.items() if key in used}
            s.save(other)
            s.journal.seal()
