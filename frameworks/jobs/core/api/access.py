"""Permissions and storage limits. Functions raise MesosPyError."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from frameworks.jobs.core.api import volumes
from frameworks.jobs.core.control import rights
from frameworks.jobs.core.spec.job import SERVICE, check_label_size
from frameworks.jobs.core.state import ledger, naming, store
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import Submission
from mesos_py.base.human_units import format_size
from mesos_py.errors import Conflict, Forbidden, NotFound, TooLarge
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed

MAX_FRAMEWORKS_PER_OWNER: Final = 100
MIN_JOB_BYTES: Final = store.MIN_JOB_BYTES
INSTANCE_BYTES: Final = 300


def may_view(caller: Caller, user: str) -> bool:
    """Return whether the caller may see the jobs that run as a Unix user."""
    return caller.may(Action.VIEW_FRAMEWORKS, user) and caller.may(Action.VIEW_TASKS, user)


def visible_jobs(s: State, caller: Caller) -> list[Job]:
    """Return the jobs that the caller may see, sorted by name."""
    users = {job.current.user for job in s.jobs.values()}
    allowed = {user for user in users if may_view(caller, user)}
    return [job for _, job in sorted(s.jobs.items()) if job.current.user in allowed]


def is_own(caller: Caller, job: Job) -> bool:
    """Return whether the caller owns a job and may stop it.

    Such a caller can see the job's status and stop the job, even after losing access to the job's
    Unix user.
    """
    owner = job.current.owner
    is_owner = owner is not None and owner == caller.principal
    return is_owner and caller.may(Action.TEARDOWN_FRAMEWORKS, owner)


def find(s: State, caller: Caller, name: str) -> Job:
    """Return the job with this name. Raises NotFound if it is missing or hidden from the caller."""
    job = naming.lookup(s, caller.principal, name)
    if job is None or not may_view(caller, job.current.user):
        if s.rewind.hold:
            raise NotFound("job", name, f"not found; {s.rewind.hold}")
        for each in reversed(s.ledger.all.values()):
            if each.job == name and may_view(caller, each.user):
                hint = f"`mesos-py job submissions {each.number}` shows its result"
                raise NotFound("job", name, f"not found, because it was deleted; {hint}")
        raise NotFound("job", name)
    return job


def find_to_change(s: State, caller: Caller, name: str) -> Job:
    """Return the named job if the caller may stop it.

    A denial goes to the audit log, even if the job is hidden and the caller gets NotFound.
    """
    if (job := naming.lookup(s, caller.principal, name)) is not None:
        with concealed(may_view(caller, job.current.user), NotFound("job", name)):
            require_control(caller, job)
    return find(s, caller, name)


def require_control(caller: Caller, job: Job) -> None:
    """Require the right to stop a job."""
    caller.require(Action.TEARDOWN_FRAMEWORKS, job.current.owner)


def require_launch(s: State, caller: Caller, version: Version) -> None:
    """Require that both the caller and the owner may launch a version and use its volumes."""
    rights.require_launch(caller, version)
    try:
        rights.require_launch(s.owner_of(version), version)
    except Forbidden:
        caller.denied("job_apply", version.spec.name, "its owner may not launch it")
        raise
    rights.check_timeout(s, version)
    volumes.check(s, version)


def _charged_bytes(s: State, job: Job, version: Version) -> int:
    """Return the bytes that a job counts against the storage limits.

    This is the job's stored size, plus an allowance for its history and unlaunched instances.
    """
    missing = max(0, version.spec.instances - len(job.attempts)) if job.type == SERVICE else 0
    return max(MIN_JOB_BYTES, s.journal.job_bytes[job.id]) + INSTANCE_BYTES * missing


def exceeded_limit(s: State, job: Job, version: Version, size: int) -> tuple[str, int] | None:
    """Check whether `size` more bytes for a job would exceed a storage limit.

    Return the scope of the exceeded limit, such as "all jobs", and the limit in bytes. Return None
    if the bytes fit.
    """
    charged_jobs = (each for each in s.jobs.values() if each is not job and each.is_charged)
    others = {each: _charged_bytes(s, each, each.current) for each in charged_jobs}
    size, owner = size + _charged_bytes(s, job, version), version.owner
    shared = s.journal.total_bytes - s.journal.job_bytes.total()
    if shared + sum(others.values()) + size > store.MAX_BYTES:
        return "all jobs", store.MAX_BYTES
    owned = (charged for each, charged in others.items() if each.current.owner == owner)
    if owner is not None and sum(owned) + size > store.MAX_OWNER_BYTES:
        return f"the jobs of {owner!r}", store.MAX_OWNER_BYTES
    return None


def require_bytes(s: State, job: Job, version: Version, size: int) -> None:
    """Raise TooLarge if another `size` bytes would exceed a storage limit."""
    if (exceeded := exceeded_limit(s, job, version, size)) is not None:
        whose, limit = exceeded
        text = f"{whose} may store {format_size(limit)}; delete jobs that are no longer needed"
        raise TooLarge(f"job: {job.name!r}: {text}", field="job", value=job.name, limit=limit)


def _only_scales_down(old: Version, new: Version) -> bool:
    before, after = ((each.revision, each.document | {"instances": 0}) for each in (old, new))
    return before == after and new.spec.instances < old.spec.instances


def growth(s: State, job: Job, version: Version) -> int:
    """Return an upper bound on the storage bytes that installing a version adds to a job."""
    before = _charged_bytes(s, job, job.current) if job.versions else 0
    return max(0, _charged_bytes(s, job, version) - before) + len(store.encode(version))


def require_space(
    s: State, job: Job, version: Version, pending: Mapping[Version, int] | None = None
) -> None:
    """Raise an error if a new version would exceed a limit on storage, labels or frameworks.

    `pending` maps the other versions of the same request to the bytes that each will add.
    """
    pending = pending or {}
    if job.versions and _only_scales_down(job.current, version):
        return
    require_disk(s)
    if (stable := job.stable) is not None:
        # Until the update is promoted, additional instances run the stable version. Check that
        # version's labels against the new instance count too.
        check_label_size(stable.spec, version.spec.instances, f"version {stable.number}'s")
    promised = sum(pending.values())
    require_bytes(s, job, version, promised + len(store.encode(version)))
    require_framework(s, version, pending)


def require_disk(s: State) -> None:
    """Raise Conflict on a full disk, where the registry's reserve is kept for existing work."""
    if s.is_disk_full:
        raise Conflict(
            "the master's disk is full, so it takes no new work; "
            "cancel the job that fills the disk, or free space there"
        )


def require_queue_space(s: State, submission: Submission, version: Version) -> None:
    """Raise TooLarge if the submission would exceed a storage limit for active submissions."""
    size, used = ledger.charge_for(submission, version) + s.files.growth(version), s.ledger.active
    for whose, total, limit in (
        (submission.payer, used.by_owner[submission.payer], ledger.MAX_OWNER_ACTIVE_BYTES),
        ("all owners", used.total, ledger.MAX_ACTIVE_BYTES),
    ):
        if total + size > limit:
            text = (
                f"job: {submission.name!r}: needs {format_size(size)}, but the active submissions "
                f"of {whose} may store {format_size(limit)}; wait until some have ended"
            )
            raise TooLarge(text, field="job", value=submission.name, limit=limit)


def require_framework(s: State, version: Version, pending: Iterable[Version] = ()) -> None:
    """Raise TooLarge if a version needs a new framework that would exceed its owner's limit."""
    if s.find_framework(version) is None:
        accounts = {each.account for each in s.frameworks.values()}
        accounts.update(each.account for each in pending)
        accounts.update(job.current.account for job in s.jobs.values())
        count = sum(each.owner == version.owner for each in accounts | {version.account})
        if count > (limit := MAX_FRAMEWORKS_PER_OWNER):
            text = f"one owner's jobs may use {limit} combinations of role and user"
            raise TooLarge(f"role: {version.role!r}: {text}", field="role", limit=limit)
