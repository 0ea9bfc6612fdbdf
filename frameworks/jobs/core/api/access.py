"""Permissions and storage limits. Functions raise Forbidden, NotFound or TooLarge."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import rights
from frameworks.jobs.core.spec.job import SERVICE, check_label_size
from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.base.human_units import format_size
from mesos_py.errors import NotFound, TooLarge
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

MAX_FRAMEWORKS_PER_OWNER: Final = 100
INSTANCE_BYTES: Final = 300


def may_view(caller: Caller, user: str) -> bool:
    """Return whether the caller may see the jobs that run as a Unix user."""
    return caller.may(Action.VIEW_FRAMEWORKS, user) and caller.may(Action.VIEW_TASKS, user)


def visible_jobs(s: State, caller: Caller) -> list[Job]:
    """Return the jobs that the caller may see, by name."""
    users = {job.current.user for job in s.jobs.values()}
    allowed = {user for user in users if may_view(caller, user)}
    return [job for _, job in sorted(s.jobs.items()) if job.current.user in allowed]


def find(s: State, caller: Caller, name: str) -> Job:
    """Return a job. One that the caller may not see does not exist."""
    job = s.jobs.get(name)
    if job is None or not may_view(caller, job.current.user):
        raise NotFound("job", name)
    return job


def require_control(caller: Caller, job: Job) -> None:
    """Require the right to stop a job."""
    caller.require(Action.TEARDOWN_FRAMEWORKS, job.current.owner)


def require_launch(s: State, caller: Caller, version: Version) -> None:
    """Require that both the caller and the owner may launch a version."""
    for each in (caller, s.owner_of(version)):
        rights.require_launch(each, version)


def _reserved_bytes(job: Job, version: Version) -> int:
    """Return what a service's missing instances will store. Until then, they cost memory."""
    if job.type != SERVICE:
        return 0
    return INSTANCE_BYTES * max(0, version.spec.instances - len(job.attempts))


def _only_scales_down(old: Version, new: Version) -> bool:
    before, after = ((each.revision, each.document | {"instances": 0}) for each in (old, new))
    return before == after and new.spec.instances < old.spec.instances


def require_space(s: State, job: Job, version: Version) -> None:
    """Require room for another version, its instances and its framework."""
    if job.versions and _only_scales_down(job.current, version):
        return
    if (stable := job.stable) is not None:
        # It fills new indices until the update is promoted.
        check_label_size(stable.spec, version.spec.instances, f"version {stable.number}'s")
    owner, journal = version.owner, s.journal
    size = len(store.encode(version)) + _reserved_bytes(job, version)
    reserved = {j: 0 if j is job else _reserved_bytes(j, j.current) for j in s.jobs.values()}
    limits = [("all jobs", journal.total_bytes + sum(reserved.values()), store.MAX_BYTES)]
    if owner is not None:
        own = (each for each in reserved if each.current.owner == owner)
        used = sum(journal.job_bytes[each.id] + reserved[each] for each in own)
        limits.append((f"the jobs of {owner!r}", used, store.MAX_OWNER_BYTES))
    for whose, used, limit in limits:
        if used + size > limit:
            text = f"{whose} may store {format_size(limit)}; delete jobs that are no longer needed"
            raise TooLarge(f"job: {size} bytes: {text}", field="job", value=size, limit=limit)
    if s.find_framework(version) is None:
        accounts = {each.account for each in s.frameworks.values()}
        accounts.update(job.current.account for job in s.jobs.values())
        count = sum(each.owner == owner for each in accounts | {version.account})
        if count > (limit := MAX_FRAMEWORKS_PER_OWNER):
            text = f"one owner's jobs may use {limit} combinations of role and user"
            raise TooLarge(f"role: {version.role!r}: {text}", field="role", limit=limit)
