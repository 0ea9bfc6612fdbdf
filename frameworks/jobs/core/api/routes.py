"""Route jobs API requests, and run the checks that all job changes share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from frameworks.jobs.core.api import (
    access,
    available,
    changes,
    definitions,
    dry_run,
    endpoints,
    listing,
    proposals,
    queue,
    requeuing,
    resolving,
    results,
    runs,
    starting,
    submissions,
    tasks,
    views,
    volumes,
)
from frameworks.jobs.core.api.changes import Outcome
from frameworks.jobs.core.api.inputs import body_of, is_dry, number_of, query_of
from frameworks.jobs.core.api.previews import kills, texts
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.placement import adoption
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.spec import intake
from frameworks.jobs.core.spec.job import SYSTEM
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, Version, short_name
from frameworks.jobs.core.state.state import State
from mesos_py.config import fields
from mesos_py.errors import Conflict, NotFound
from mesos_py.model.results import DELETED_PATH, REMOVED_PATH
from mesos_py.model.run_tasks import EFFECTS_PATH, TASKS_PATH
from mesos_py.model.work_names import RESOLVE_PATH
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller

MAX_REQUEST_IDS: Final = changes.MAX_REQUEST_IDS

type _Change = Callable[[State, Caller, Job, Mapping[str, Any]], Outcome]
type _Read = Callable[[State, Caller, Mapping[str, str]], Json | list[Json]]
_JOB_READS: Final = ("", "history", "export")
_FOR_MASTER: Final = {"/queue": queue.listing, "/jobs:metrics": listing.for_metrics}
_OPEN_TO_OWNER: Final = (("GET", ""), ("POST", "stop"), ("DELETE", ""))
# Maps (method, action) to the handler and the body fields that the handler accepts.
_CHANGES: Final[dict[tuple[str, str], tuple[_Change, tuple[str, ...]]]] = {
    ("POST", "scale"): (changes.scale, ("instances",)),
    ("POST", "restart"): (changes.restart, ()),
    ("POST", "promote"): (changes.promote, ()),
    ("POST", "rollback"): (changes.rollback, ("version",)),
    ("POST", "start"): (starting.start, ("env", "scheduled_time", "repeat", "failed", "run")),
    ("POST", "requeue-unreachable"): (requeuing.requeue_unreachable, ()),
    ("POST", "stop"): (changes.stop, ("grace",)),
    ("DELETE", ""): (changes.delete, ()),
}


def handle(
    scheduler: JobScheduler,
    caller: Caller,
    method: str,
    path: str,
    query: Mapping[str, str],
    body: object,
    scope: int | None = None,
) -> Json | list[Json]:
    """Answer a request for a path below /jobs/v1. Raises MesosPyError.

    The reply must not be sent until the registry writes of the next scheduling round are durable.
    `scope` is the number of the submission to which the caller's credential is confined.
    """
    s = scheduler.state
    scheduler.read_clock()
    if scope is not None or f"{path}/".startswith(("/submissions/", "/submissions:")):
        return submissions.handle(scheduler, caller, method, path, query, body, scope)
    if method == "GET" and path in _READS:
        return _READS[path](s, caller, query)
    name, _, action = path.removeprefix("/jobs/").partition(":")
    is_job = path.startswith("/jobs/")
    own = naming.lookup(s, caller.principal, name) if (method, action) in _OPEN_TO_OWNER else None
    own = own if own is not None and access.is_own(caller, own) else None
    if is_job and method == "GET" and action in _JOB_READS:
        return _read(s, caller, own or access.find(s, caller, name), action, query)
    query_of(query)
    if (method, path) == ("POST", "/jobs"):
        known = "job", "secrets", "defaults", "dry_run", "files_user", "owner", "keep_instances"
        return _apply(scheduler, caller, body_of(body, *known))
    if method == "GET" and path in _FOR_MASTER and caller is UNRESTRICTED:
        return _FOR_MASTER[path](s)
    if (method, path) == ("POST", "/volumes:forget"):
        return volumes.forget(s, caller, body_of(body, "id", "role"))
    if (method, path) == ("POST", REMOVED_PATH):
        return results.on_removed(s, caller, body_of(body, "host", "tasks"))
    if (method, path) == ("POST", DELETED_PATH):
        return results.on_deleted(s, caller, body_of(body, "number", "task"))
    if not is_job or (method, action) not in _CHANGES:
        raise NotFound("route", f"{method} /jobs/v1{path}")
    change, keys = _CHANGES[method, action]
    given, job = body_of(body, "dry_run", *keys), own or access.find_to_change(s, caller, name)
    if repeated := _repeated(job, given):
        return (
            repeated
            | _name(s, caller, job)
            | ({"effects": [texts.REPEATED]} if is_dry(given) else {})
        )
    _check_state(job, given, allow_deleting=method == "DELETE" or action == "stop")
    outcome = change(s, caller, job, given)
    if is_dry(given):
        return _reply(job, job.current.number, outcome) | _name(s, caller, job)
    return _finish(s, caller, job, action or "delete", given, outcome)


def _name(s: State, caller: Caller, job: Job) -> Json:
    return {"name": naming.name_for(s, caller.principal, job)}


def _read(s: State, caller: Caller, job: Job, action: str, query: Mapping[str, str]) -> Json:
    if not action:
        limit = number_of(query_of(query, "limit", "actions").get("limit", "1000"))
        status = views.status(s, job, fields.integer("limit", limit, 0, 1_000_000))
        if fields.choice("actions", query.get("actions", "false"), "true", "false") == "true":
            status |= available.of_job(s, caller, job)
        return status | _name(s, caller, job)
    # Check access to each version, because an earlier version may have run as another Unix user.
    visible = [each for each in job.versions.values() if access.may_view(caller, each.user)]
    if action == "history":
        query_of(query)
        return views.history(s, job, visible)
    number = query_of(query, "version").get("version", str(job.current.number))
    if (version := changes.stored_version(job, number_of(number))) not in visible:
        raise NotFound("version", number)
    return {"version": version.number, "job": version.document}


def _jobs(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    kind = query_of(query, "type").get("type")
    return listing.of_all(s, caller) if kind is None else listing.of_type(s, caller, kind)


def _volumes(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    query_of(query)
    return volumes.listing(s, caller)


def _resolve(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    return resolving.resolve(s, caller, query)


def _endpoints(s: State, caller: Caller, query: Mapping[str, str]) -> Json | list[Json]:
    query = query_of(query, "job", "port", "after", "format")
    name, port = query.get("job"), query.get("port")
    if caller.may_all(Action.VIEW_CONTAINERS):
        # Let a monitoring identity discover the endpoints of all services, even if it may not read
        # their job definitions.
        caller = UNRESTRICTED
    jobs = access.visible_jobs(s, caller) if name is None else [access.find(s, caller, name)]
    if fields.choice("format", query.get("format", "json"), "json", "prometheus") == "json":
        return endpoints.listing(jobs, port)
    fields.refuse(query, ("after",), "does not apply to format=prometheus")
    return endpoints.targets(jobs, port)


_READS: Final[dict[str, _Read]] = {
    "/jobs": _jobs,
    "/jobs:runs": runs.page,
    EFFECTS_PATH: kills.effects,
    "/volumes": _volumes,
    "/endpoints": _endpoints,
    RESOLVE_PATH: _resolve,
    TASKS_PATH: tasks.listing,
}
# Every path that answers GET. Tests read all of them after each step of a random history.
READ_PATHS: Final = (
    *_READS,
    *_FOR_MASTER,
    *(f"/jobs/{{name}}:{action}".removesuffix(":") for action in _JOB_READS),
    *submissions.READ_PATHS,
)


def _apply(scheduler: JobScheduler, caller: Caller, body: Json) -> Json:
    document, spec, conversions = intake.read(body.get("job"))
    fields.refuse(document, ("grid",), "applies only to a submission; use `mesos-py job submit`")
    s = scheduler.state
    name = _applied_name(s, caller, spec.name, body)
    existing, job = s.jobs.get(name), proposals.job_for(s, caller, spec, name)
    document, spec = definitions.sized(s, body, document, spec, existing)
    document, spec = definitions.counted(body, document, spec, existing)
    body = body | {"job": document}
    if not is_dry(body) and (repeated := _repeated(job, body)):
        return repeated | {"created": repeated["version"] == 1, "diff": [], "restarts": 0}
    _check_state(job, body)
    proposal = proposals.check(scheduler, caller, job, spec, body)
    version, warnings = proposal.version, proposal.warnings
    warnings += conversions + intake.doubts(document, spec)
    if "owner" not in body and version.owner != caller.principal:
        warnings += _describe_namesakes(s, caller, job)
    if existing is None and name != spec.name:
        warnings += _describe_twins(s, caller, version)
    is_new = not changes.is_current(job, version)
    details = {
        "created": existing is None,
        "diff": definitions.diff(job.current if existing else None, version) if is_new else [],
        "restarts": dry_run.restarts(s, job, version),
    }
    if is_new and (reloaded := dry_run.reloaded(s, job, version)):
        details["reloads"] = sum(job.type == SYSTEM or a.index < spec.instances for a in reloaded)
    if is_dry(body):
        unplaced = dry_run.unplaced(s, job, version)
        warnings += changes.consequences(s, job, version) + dry_run.unknown_attributes(s, version)
        warnings += ["the job is stopped, and applying it starts it again"] * job.stopped
        run = max(job.runs, default=0) + 1 if changes.starts_run(s, job, version) else None
        others = access.visible_jobs(s, caller) if run else ()
        steps = (e for e in others if e.type == job.type and not (e.stopped or e.spec.paused))
        links = ((each, parent) for each in steps for parent in each.current.parents)
        if names := [repr(e.name) for e, p in links if naming.will_refer(s, e.current, p, version)]:
            warnings.append(f"if run {run} succeeds, it can start job {', '.join(names)}")
        outcome = Outcome(is_new or job.stopped or run is not None, run, warnings)
        reply = _reply(job, max(job.versions, default=0) + is_new, outcome)
        return reply | details | unplaced._asdict() | {"user": version.user}
    reply = _finish(s, caller, job, "apply", body, proposals.install(s, caller, proposal))
    # `adoption.confirm` makes one registry write per instance, so call it after the apply's atomic
    # write has ended.
    reply["warnings"] += adoption.confirm(s, job)
    return reply | details


def _applied_name(s: State, caller: Caller, name: str, body: Json) -> str:
    if "owner" not in body:
        return proposals.name_to_apply(s, caller, name)
    wanted = naming.qualified(name, fields.name("owner", body["owner"]))
    return access.find_to_change(s, caller, wanted).name


def _describe_namesakes(s: State, caller: Caller, job: Job) -> list[str]:
    others = (each for each in access.visible_jobs(s, caller) if each is not job)
    if not any(short_name(each.name) == job.name for each in others):
        return []
    return [f"name: this is the job of {job.current.owner!r}; --owner selects another owner's"]


def _describe_twins(s: State, caller: Caller, new: Version) -> list[str]:
    """Warn a person who has a job under one principal, and creates it again under another."""
    return [
        f"name: {each.current.owner!r} also runs a job {new.spec.name!r} as {new.user}; this is a "
        "second job, which does not replace that job or take over its volumes"
        for each in access.visible_jobs(s, caller)
        if (short_name(each.name), each.current.user) == (new.spec.name, new.user)
    ]


def _check_state(job: Job, body: Json, *, allow_deleting: bool = False) -> None:
    if job.deleting and not allow_deleting:
        raise Conflict(f"job {job.name!r} is being deleted; wait until its tasks have ended")
    number = max(job.versions, default=0)
    if (wanted := fields.integer("if_version", body.get("if_version", number), 0, 2**53)) != number:
        state = f"is at version {number}" if number else "does not exist"
        raise Conflict(f"if_version: {wanted}: job {job.name!r} {state}", version=number)


def _repeated(job: Job, body: Json) -> Json | None:
    if (known := job.requests.get(body.get("request_id", ""))) is None:
        return None
    return _reply(job, known[0], Outcome(run=known[1]))


def _finish(s: State, caller: Caller, job: Job, action: str, body: Json, outcome: Outcome) -> Json:
    number = job.current.number
    if outcome.changed and "request_id" in body:
        changes.remember(s, job, body["request_id"], [number, outcome.run])
    changes.finish(s, caller, job, action, outcome)
    return _reply(job, number, outcome) | _name(s, caller, job)


def _reply(job: Job, version: int, outcome: Outcome) -> Json:
    return {
        "name": job.name,
        "type": job.type,
        "version": version,
        "changed": outcome.changed,
        "run": outcome.run,
        "warnings": outcome.warnings,
        **outcome.details,
    }
