"""Permissions and storage limits. Functions raise Forbidden, NotFound or TooLarge."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import rights
from frameworks.jobs.core.state import store
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.base.human_units import format_size
from mesos_py.errors import NotFound, TooLarge
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

MAX_FRAMEWORKS_PER_OWNER: Final = 100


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


def require_space(s: State, version: Version) -> None:
    """Require room for another version, and for its framework."""
    size, owner, journal = len(store.encode(version)), version.owner, s.journal
    limits = [("all jobs", journal.total_bytes, store.MAX_BYTES)]
    if owner is not None:
        used = sum(journal.job_bytes[j.id] for j in s.jobs.values() if j.current.owner == owner)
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
