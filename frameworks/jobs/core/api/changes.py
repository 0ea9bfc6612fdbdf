"""Handlers for the requests that change a job. Each validates fully before changing anything."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import astuple, dataclass, field, replace
from typing import Any, Final

from frameworks.common import job_fields
from frameworks.jobs.core.api import access, definitions, effects, volumes
from frameworks.jobs.core.api.inputs import is_dry
from frameworks.jobs.core.api.previews import jobs as previews
from frameworks.jobs.core.control import (
    attempts,
    dependencies,
    jobs,
    parents,
    rollbacks,
    runs,
    scaling,
    service_ports,
    triggers,
    updates,
    versions,
)
from frameworks.jobs.core.spec.job import BATCH, SERVICE
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Attempt, Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import encode
from frameworks.jobs.core.submissions import reruns
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.security.caller import Caller

MAX_REQUEST_IDS: Final = 8


@dataclass(slots=True)
class Outcome:
    """The result of a request to change a job."""

    changed: bool = True
    run: int | None = None
    warnings: list[str] = field(default_factory=list)
    # Additional keys to include in the reply.
    details: dict[str, object] = field(default_factory=dict)


def preview(*parts: list[str]) -> Outcome:
    """Return the result of a dry run, which has the sentences that describe the change."""
    return Outcome(changed=False, details={"effects": [line for part in parts for line in part]})


def is_current(job: Job, version: Version) -> bool:
    """Return whether `version` has the same definition as the job's current version."""

    def content(each: Version) -> object:
        # Port equality ignores the service port and the labels, so compare all fields.
        ports = [astuple(port) for port in each.spec.task.ports]
        keys = "secret_files", "registry_config", "files", "project"
        sources = [each.document.get(key) or None for key in keys]
        return each.revision, each.spec, ports, sources, each.annotations

    return bool(job.versions) and content(job.current) == content(version)


def install(
    s: State,
    caller: Caller,
    job: Job,
    version: Version,
    cause: str,
    *,
    resume: bool = False,
    is_rollback: bool = False,
) -> Outcome:
    """Make a validated version the job's current version.

    With `resume`, also start a stopped job. With `is_rollback`, the update has no canaries, and
    halts if it fails.
    """
    old = job.current if job.versions else None
    resumes = job.stopped and resume
    runs_now = cause == "apply" and starts_run(s, job, version)
    has_old_results = _finds_old_results(s, job, version)
    warnings = consequences(s, job, version, may_run=cause == "apply")
    if is_new := not is_current(job, version):
        count = len(job.versions)
        versions.add(s, job, version, cause, caller.principal)
        if count and access.exceeded_limit(s, job, version, len(encode(version))):
            # Storage is full, so delete an old version to make space for the new version.
            versions.prune(s, job, count)
    elif job.current.parents != version.parents:
        job.current.gates = version.gates
        s.save(job, job.current)
    if resumes:
        resume_job(s, caller, job)
    outcome = Outcome(is_new or resumes or runs_now, warnings=warnings)
    if job.stopped:
        outcome.warnings.append("the job is stopped; `job start` starts it")
    if job.type == BATCH:
        _install_batch(s, job, old, outcome, cause == "apply", runs_now)
        if has_old_results:
            parents.mark_used(s, job)
            if runs_now:
                outcome.run = runs.start(s, job, "after", parents.time_s(s, job)).number
    elif not job.stopped:
        _install_service(s, job, old, outcome.changed, is_rollback, resumes)
    return outcome


def remember(s: State, job: Job, request_id: str, result: list[Any]) -> None:
    """Store the result of a request by its ID, so that retrying the request is idempotent."""
    job.requests = dict([*job.requests.items(), (request_id, result)][-MAX_REQUEST_IDS:])
    s.save(job)


def finish(s: State, caller: Caller, job: Job, action: str, outcome: Outcome) -> None:
    """Record a job change in the audit log, and end the change's atomic registry write."""
    if outcome.changed:
        version = job.current
        caller.record(f"job_{action}", job=job.name, owner=version.owner, version=version.number)
    s.pin_uploads(job)
    s.journal.seal()
    reruns.void_results(s, job)


def _install_service(
    s: State, job: Job, old: Version | None, changed: bool, is_rollback: bool, resumes: bool
) -> None:
    update, fresh = job.update, resumes or old is None or not old.spec.instances
    if update is None or old is None or old.revision != job.current.revision:
        updates.begin(s, job, fresh=fresh, is_rollback=is_rollback)
    elif update.active and update.state != "rolling_back":
        update.version = job.current.number
        s.save(job, update)
    elif changed or update.state != "complete":
        # A `fresh` update skips the canary phase, so allow `fresh` only if the previous update was
        # promoted. Otherwise, stopping and starting the job would promote its canaries.
        fresh &= update.promoted
        updates.begin(
            s, job, fresh=fresh, is_rollback=is_rollback or update.state == "rolling_back"
        )


def supersedes_runs(old: Version, new: Version) -> bool:
    """Return whether applying `new` stops the active runs of a batch job."""
    spec = new.spec
    differs = (old.revision, old.spec.instances) != (new.revision, spec.instances)
    return differs and not (new.has_trigger or spec.paused)


def _finds_old_results(s: State, job: Job, new: Version) -> bool:
    """Return whether the change, rather than a parent's run, makes a job's inputs complete.

    For example, the job is new, is no longer paused or stopped, or has lost a parent that failed.
    """
    is_due = bool(job.versions) and not job.stopped and parents.would_trigger(s, job, job.current)
    return not is_due and parents.would_trigger(s, job, new)


def starts_run(s: State, job: Job, new: Version) -> bool:
    """Return whether applying a version starts a run."""
    spec = new.spec
    if _finds_old_results(s, job, new):
        return not job.active_runs and parents.is_one_off(s, job, new)
    if job.type != BATCH or new.has_trigger or spec.paused:
        return False
    if job.active_runs:
        return all(supersedes_runs(job.versions[run.version], new) for run in job.active_runs)
    if not job.runs or supersedes_runs(job.current, new) or job.spec.paused:
        return True
    # Run the job if a service depends on it and its current version has not run, as after a
    # rollback. Otherwise the service's next update would keep waiting for that run.
    services = (e for e in s.jobs.values() if e.type != BATCH and e.current.owner == new.owner)
    awaited = (naming.referent(s, e.current, name) for e in services for name in e.spec.after)
    if not dependencies.has_run_current(job) and job in awaited:
        return True
    if job.runs[max(job.runs)].state == "succeeded":
        return False
    # The last run did not succeed. Run again if a setting that could help, such as `retries`, has
    # changed.
    return job.stopped or spec != replace(
        job.spec,
        labels=spec.labels,
        delete_after_s=spec.delete_after_s,
        priority=spec.priority,
        preemptible=spec.preemptible,
        replace_after_s=spec.replace_after_s,
        pausable=spec.pausable,
        wait_for_dependents=spec.wait_for_dependents,
    )


def consequences(s: State, job: Job, new: Version, *, may_run: bool = True) -> list[str]:
    """Return warnings about the side effects of a new version, and about delayed changes.

    If `may_run` is false, installing the version neither starts nor stops runs.
    """
    warnings = volumes.consequences(s, job, new) + effects.role_limits(s, new)
    if _finds_old_results(s, job, new) and not (may_run and starts_run(s, job, new)):
        warnings.append(
            "after: waits for its parents' next results; `job start` uses the last ones"
        )
    if not job.versions:
        return warnings
    ending = [
        run
        for run in job.active_runs
        if may_run and supersedes_runs(job.versions[run.version], new)
    ]
    warnings += [
        f"this version stops run {run.number} and starts again at index 0" for run in ending
    ]
    shrinks = job.type == SERVICE and new.spec.instances < job.spec.instances
    if shrinks and (warning := scaling.describe_kept(job, new)):
        warnings.append(warning)
    if is_current(job, new):
        return warnings
    is_idle = job.type == BATCH and not (job.active_runs or new.has_trigger)
    if is_idle and not (new.spec.paused or (may_run and starts_run(s, job, new))):
        warnings.append("this version starts no run; `job start` starts one")
    return warnings + effects.delays(s, job, new, ending)


def _install_batch(
    s: State, job: Job, old: Version | None, outcome: Outcome, may_run: bool, runs_now: bool
) -> None:
    new, spec = job.current, job.spec
    if spec.schedule is not None:
        before = old.spec.schedule if old is not None else None
        if before is None or before.times != spec.schedule.times:
            job.schedule_set_s = s.now.wall_s
            _skip_past_times(s, job)
        elif old is not None and old.spec.paused:
            _skip_past_times(s, job)
        if triggers.next_time_s(job) is None and not (spec.paused or job.stopped):
            outcome.warnings.append("schedule: all its times have passed")
    for run in job.active_runs:
        if effects.continues_with(job, run, new):
            run.version = new.number
            s.save(job, run)
        elif may_run and supersedes_runs(job.versions[run.version], new):
            runs.end(s, job, run, "stopped", f"replaced by version {new.number}")
    if not may_run or new.has_trigger or spec.paused:
        return
    if runs_now:
        runs.start(s, job, "apply")
    outcome.run = (job.active_runs or list(job.runs.values()))[-1].number


def _skip_past_times(s: State, job: Job) -> None:
    job.scheduled_until_s = max(job.scheduled_until_s, s.now.wall_s)
    s.save(job)


def resume_job(s: State, caller: Caller, job: Job) -> None:
    """Let a stopped job run again."""
    job.stopped = False
    _skip_past_times(s, job)
    s.log(job, by("started", caller))
    s.wake(job)


def by(what: str, caller: Caller) -> str:
    """Append the caller's principal to an action, as in "stopped by alice"."""
    return what if caller.principal is None else f"{what} by {caller.principal}"


def scale(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Change the number of a service's instances."""
    if job.type != SERVICE:
        raise InvalidValue("type", job.type, "only a service can be scaled")
    document = {**job.current.document, "instances": body.get("instances")}
    version = replace(job.current, document=document)
    if version.spec.instances > job.spec.instances:
        access.require_launch(s, caller, version)
        access.require_space(s, job, version)
    if is_dry(body):
        return preview(previews.scale(s, job, version), consequences(s, job, version))
    return install(s, caller, job, version, "scale")


def restart(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Replace all instances, in a rolling update."""
    if job.type == BATCH:
        raise InvalidValue("type", job.type, "cannot be restarted; `job start` adds a run")
    if job.stopped:
        raise Conflict(f"job {job.name!r} is stopped; `job start` starts it")
    access.require_launch(s, caller, job.current)
    if is_dry(body):
        first = f"this would restart {previews.name_of(job)}"
        return preview([first], previews.replacing(list(job.attempts.values())))
    return install(s, caller, job, replace(job.current, revision=0), "restart")


def rollback(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Return to an earlier version, without canaries. Repeating the request changes nothing."""
    warnings = []
    if body.get("version") is not None:
        target = stored_version(job, body["version"])
    elif rollbacks.is_rolled_back(job):
        target = job.current
        warnings.append(_already_rolled_back(job))
    else:
        target = _default_target(job)
    version = rollbacks.restored(job, target)
    if version.owner != job.current.owner:
        version = replace(version, owner=job.current.owner, revision=0)
    access.require_launch(s, caller, version)
    warnings += definitions.check_after(s, version)
    warnings += service_ports.check(s, job, version)
    if is_dry(body):
        warnings += consequences(s, job, version, may_run=False)
        replaced = previews.replacing(_outdated(job, version))
        return preview(previews.rollback(job, target, version), replaced, warnings)
    diff = definitions.diff(job.current, version)
    rollbacks.reject_current(s, job, target)
    outcome = install(s, caller, job, version, "rollback", is_rollback=True)
    outcome.details = {"restored": target.number, "diff": diff}
    outcome.warnings += warnings
    return outcome


def _outdated(job: Job, version: Version) -> list[Attempt]:
    """Return the instances of a service that do not run a version."""
    live = (each for each in job.attempts.values() if not (each.stopping or each.run))
    return [each for each in live if each.revision != version.revision]


def _already_rolled_back(job: Job) -> str:
    if (older := rollbacks.previous(job)) is None:
        return "the job has already been rolled back; --version selects another version"
    return f"the job has already been rolled back; to go further, add --version {older.number}"


def _default_target(job: Job) -> Version:
    if (previous := rollbacks.previous(job)) is not None:
        return previous
    # There is no earlier definition to return to, but an unfinished `job restart` can be undone.
    if job.stable is not None and job.stable.revision != job.current.revision:
        return job.stable
    raise Conflict(f"job {job.name!r} has no earlier stable version; name one from its history")


def stored_version(job: Job, given: object) -> Version:
    """Return a version by number. Raises InvalidValue or NotFound."""
    number = fields.integer("version", given, 1, 2**53)
    if number not in job.versions:
        kept = ", ".join(map(str, job.versions))
        raise NotFound("version", str(number), f"job {job.name!r} has versions {kept}")
    return job.versions[number]


def promote(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Accept an update's canaries, so that the update replaces the remaining instances."""
    access.require_launch(s, caller, job.current)
    if job.update is None or job.update.state not in ("canary", "awaiting_promotion"):
        raise Conflict(f"job {job.name!r} has no canaries to promote")
    ready = sum(a.ready and a.revision == job.current.revision for a in job.attempts.values())
    if ready < (wanted := min(job.spec.update.canary, job.instances)):
        raise Conflict(f"job {job.name!r}: only {ready} of {wanted} canaries are ready")
    if is_dry(body):
        first = f"this would promote version {job.current.number} of {previews.name_of(job)}"
        return preview([first], previews.replacing(_outdated(job, job.current)))
    updates.enter(s, job, "rolling", by("promoted", caller))
    return Outcome()


def stop(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Stop a job's instances and schedule, and keep its definition."""
    grace_s = None if body.get("grace") is None else job_fields.duration("grace", body["grace"])
    if is_dry(body):
        return preview(previews.stop(s, caller, job))
    if changed := not job.stopped:
        jobs.stop(s, job, by("stopped", caller))
    if grace_s is not None and job.attempts:
        attempts.hurry(s, job, grace_s, job.attempts.values())
        changed = True
    return Outcome(changed)


def delete(s: State, caller: Caller, job: Job, body: Mapping[str, Any]) -> Outcome:
    """Stop a job, and remove it once its tasks have ended."""
    if is_dry(body):
        return preview(previews.delete(s, caller, job))
    if job.deleting:
        return Outcome(changed=False)
    job.deleting = True
    jobs.stop(s, job, by("deleted", caller))
    return Outcome(warnings=previews.uses(s, caller, job) + volumes.kept(s, job))
