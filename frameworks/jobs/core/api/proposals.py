"""Validate definitions without side effects, so that several jobs can be applied together."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from frameworks.jobs.core.api import (
    access,
    changes,
    definitions,
    fixed_ports,
    mounts,
    routing_labels,
    volumes,
)
from frameworks.jobs.core.control import notifications, rights, service_ports, updates
from frameworks.jobs.core.placement import adoption, ranks, repeats
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.spec import JobSpec, template_variables
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.templates import checks as template_checks
from frameworks.jobs.protocol import OWNER, FieldWarning
from mesos_py.errors import Conflict, Forbidden, InvalidValue
from mesos_py.model.stopping import grace_warning
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

NOT_DURABLE: Final = "the master has no --work-dir or --zk, so it forgets its jobs when it stops"


class Proposal(NamedTuple):
    """A validated job version that is ready to install. `growth` is its storage cost in bytes."""

    job: Job
    version: Version
    warnings: list[str]
    growth: int


def name_to_apply(s: State, caller: Caller, name: str) -> str:
    """Return the unique name of the job that the caller creates or changes by applying `name`."""
    job, principal = naming.lookup(s, caller.principal, name), caller.principal
    if job is None:
        return name
    owner = job.current.owner
    # A job without an owner may be the caller's own, from before the cluster required logins.
    if owner in (None, principal) or not OWNER.fullmatch(principal or ""):
        return job.name
    if access.may_view(caller, job.current.user) and caller.may(Action.TEARDOWN_FRAMEWORKS, owner):
        return job.name
    return naming.qualified(name, principal)


def job_for(s: State, caller: Caller, spec: JobSpec, name: str = "") -> Job:
    """Return the existing job with a unique name, or a new job that is not stored yet.

    `name` defaults to the spec's name. Raises Forbidden if the caller may not edit the job.
    """
    name = name or spec.name
    if (job := s.jobs.get(name)) is None:
        job_id = adoption.former_id(s, spec.name, caller.principal)
        while not job_id or job_id in s.journal.job_bytes:
            job_id = s.new_id()
        return Job(job_id, name, spec.type)
    require_editor(caller, job)
    if spec.type != job.type:
        raise InvalidValue(
            "type", spec.type, f"cannot change from {job.type}; delete the job first"
        )
    return job


def require_editor(caller: Caller, job: Job) -> None:
    """Require the right to change a job's definition."""
    if not access.may_view(caller, job.current.user):
        error = caller.denied("job_apply", job.name, "another owner uses this name")
        raise Forbidden(f"name: {job.name!r}: another owner uses this name", **error.fields)
    access.require_control(caller, job)
    if caller.principal != job.current.owner:
        # Require the right to run as the job's current user. Otherwise the editor could change the
        # job to a user whose tasks the editor can read, and obtain the stored secrets.
        caller.require(Action.RUN_TASKS, job.current.user)


def check(
    scheduler: JobScheduler,
    caller: Caller,
    job: Job,
    spec: JobSpec,
    body: Mapping[str, Any],
    earlier: Sequence[Proposal] = (),
) -> Proposal:
    """Validate an apply request as if the `earlier` proposals were installed.

    Raises MesosPyError.
    """
    s, existing = scheduler.state, job if job.versions else None
    pending = {each.version: each.growth for each in earlier}
    build = partial(definitions.version_from, body, spec, existing)
    # If a group rollback recreates a deleted Marathon app, the app gets its former owner.
    former = body["restores"].owner if "restores" in body and not existing else None
    version = build(former or caller.principal, scheduler.default_user)
    if existing and version.owner != job.current.owner and _runs_without_owner(s, job):
        # Giving the job an owner would restart its tasks. If nothing else has changed, leave the
        # job without an owner.
        unowned = build(None, scheduler.default_user)
        version = unowned if changes.is_current(job, unowned) else version
    access.require_launch(s, caller, version)
    if (twin := s.jobs.get(naming.qualified(spec.name, version.owner), job)) is not job:
        raise Conflict(f"name: {spec.name!r}: the owner already has the job {twin.name!r}")
    warnings = definitions.check_after(s, version, pending)
    warnings += service_ports.check(s, job, version, pending) + mounts.warnings(s, version)
    warnings += updates.deadline_warnings(version)
    warnings += routing_labels.collisions(s, job, version) + [NOT_DURABLE] * (not scheduler.durable)
    warnings += fixed_ports.warnings(s, job, version)
    warnings += volume_obstacles(s, caller, job, version)
    if changes.is_current(job, version):
        return Proposal(job, version, warnings, 0)
    warnings += advice(scheduler, version)
    access.require_space(s, job, version, pending)
    return Proposal(job, version, warnings, access.growth(s, job, version))


def volume_obstacles(s: State, caller: Caller, job: Job, version: Version) -> list[str]:
    """Warn about volumes that are out of reach, naming only the jobs that the caller may see."""
    if not version.spec.task.volumes:
        return []
    others = (each for each in access.visible_jobs(s, caller) if each is not job)
    return volumes.obstacles(s, version, others)


def advice(scheduler: JobScheduler, version: Version) -> list[str]:
    """Check a new version's templates and channel, and warn about ineffective settings."""
    s, spec = scheduler.state, version.spec
    if spec.notify.on:
        notifications.route(s, version)
    warnings = template_checks.check(s, version)
    warnings += template_variables.check(version.document, spec.task)
    warnings += filter(None, [ranks.describe_split(s, version)])
    if (limits := scheduler.grace_limits) is not None and "kill_grace" in version.document:
        text = grace_warning("kill_grace", spec.kill_grace_s, limits)
        warnings += [FieldWarning(text, "kill_grace")] if text else []
    return warnings


def _runs_without_owner(s: State, job: Job) -> bool:
    framework = s.find_framework(job.current)
    return rights.may_launch(s, job, job.current) and not (framework and framework.problem)


def install(
    s: State, caller: Caller, proposal: Proposal, *, resume: bool = True, cause: str = "apply"
) -> changes.Outcome:
    """Make a proposal's version the current version of its job."""
    job, version, warnings, _ = proposal
    naming.add(s, job)
    last_run = job.last_run
    outcome = changes.install(s, caller, job, version, cause, resume=resume)
    outcome.warnings += warnings
    if job.last_run is not last_run:
        outcome.warnings += repeats.hold_applied(s, job)
    return outcome
