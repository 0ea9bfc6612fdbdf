"""Turn an app, or changes to one, into the body of an apply."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.marathon.api import definitions
from frameworks.jobs.marathon.api.calls import Call, Json, invalid
from frameworks.jobs.marathon.convert.apps import BACKOFF_FIELDS, check_job, job_of, read_app
from frameworks.jobs.marathon.convert.report import Report
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

_STRATEGY: Final = "upgradeStrategy"
# Old names, and the fields that they replace.
_ALIASES: Final = {"ports": "portDefinitions", "uris": "fetch"}


def apply_body(call: Call, job: Job | None, given: Json, *, partial: bool) -> Json:
    """Return the job's new document, annotations and defaults. Raises Refusal."""
    report, known = Report(ignores_unknown=True), Report()
    old = definitions.app_of(job, job.current) if job else {}
    app = read_app(_patched(old, given) if partial else given, report)
    document = job_of(app, report)
    # A service from a job file keeps its absolute limits until a client sets fractions.
    proportional = (
        job is None
        or job.spec.task.compat_env == "marathon"
        or _STRATEGY in job.current.annotations
        or app[_STRATEGY] != old[_STRATEGY]
    )
    if job is not None:
        before = job_of(read_app(old, known), known)
        if job.current.annotations.keys() & BACKOFF_FIELDS:
            # Release 0.3.0 stored these fields without applying them.
            del before["backoff"]
        document = _rebased(job.current.document, before, document, proportional)
        _keep_volume(job, document, report)
        if job.stopped:
            document["instances"] = app["instances"]
        # Ignore refusals that the stored job already causes, since job files allow more settings.
        tolerated = {each.message for each in known.refusals}
        report.refusals[:] = [each for each in report.refusals if each.message not in tolerated]
    if not report.refusals:
        check_job(document, report)
    if report.refusals:
        raise invalid(report.refusals, given["id"])
    call.warnings += [each for each in report.warnings if each not in known.warnings]
    annotations = _annotations(app, document) | (
        {_STRATEGY: app[_STRATEGY]} if proportional else {}
    )
    return {"job": document, "annotations": annotations, "defaults": defaults_for(call.caller, job)}


def _keep_volume(job: Job, document: Json, report: Report) -> None:
    """Keep an app on its data. Marathon's fields cannot name a volume's ID."""
    if (volume := job.spec.task.volume) is None:
        return
    if "volume" not in document:
        reason = "a persistent volume cannot be removed from an app; delete the app first"
        report.fail("container.volumes", volume.path, reason)
    elif isinstance(document["volume"], dict):
        document["volume"] = document["volume"] | {"id": volume.pattern}


def _patched(old: Json, given: Json) -> Json:
    """Replace top-level fields, and drop the old ones that contradict them."""
    given = {key: value for key, value in given.items() if value is not None}
    stale = {field for alias, field in _ALIASES.items() if alias in given}
    if given.get("cmd") or given.get("args"):
        stale |= {"cmd", "args"}
    match given:
        case {"container": {"docker": {"network": str(network)}}} if network:
            stale.add("networks")
    app = {key: value for key, value in old.items() if key not in stale} | given
    if old and read_app(app, Report())["networks"] != old["networks"]:
        for key in {"portDefinitions", "requirePorts"} - given.keys():
            app.pop(key, None)
    return app


def _rebased(document: Json, before: Json, after: Json, proportional: bool) -> Json:
    """Apply only what differs between two conversions, so that job-only settings stay."""
    changed = {key for key in before | after if before.get(key) != after.get(key)} - {"update"}
    if "ports" in changed:
        # The defaults of `health` and `network` depend on the ports. Keep a named Docker network,
        # which the app shows only as a bridge.
        changed.add("health")
        if document.get("network") in (None, "host", "bridge"):
            changed.add("network")
    result = {key: value for key, value in document.items() if key in after or key not in changed}
    result |= {key: value for key, value in after.items() if key in changed}
    own, new = document.get("update", {}), after.get("update", {})
    # Other policies follow the app only while they have the converter's values.
    followed = {key for key, value in before.get("update", {}).items() if own.get(key) == value}
    limits = {"surge", "unavailable"}
    followed = followed | limits if proportional else followed - limits
    if update := own | {key: value for key, value in new.items() if key in followed}:
        result["update"] = update
    return result


def _annotations(app: Json, document: Json) -> Json:
    """Return the fields that would read back differently, which clients would see as a change."""
    derived = definitions.derived(document, parse_job(document))
    app = definitions.with_service_ports(app, [])
    keys = sorted((app | derived).keys() - {"role", _STRATEGY})
    return {key: app.get(key) for key in keys if app.get(key) != derived.get(key)}


def defaults_for(caller: Caller, job: Job | None) -> Json:
    """Return the role and user of an app that names none."""
    defaults = {
        "role": _first_granted(caller, Action.REGISTER_FRAMEWORKS),
        "user": _first_granted(caller, Action.RUN_TASKS),
    }
    if job is not None:
        defaults["role"] = job.current.role
        if job.spec.task.user is None:
            defaults["user"] = job.current.user
    return defaults


def _first_granted(caller: Caller, action: Action) -> str | None:
    """Return the first role or user that the ACLs grant to the caller by name.

    The result serves as a default, because Marathon clients send none.
    """
    rules = caller.policy.authorizer.rules.get(action, ())
    own = (rule for rule in rules if rule.principals.matches(caller.principal))
    names = (name for rule in own for name in sorted(rule.objects.values or ()))
    return next((n for n in names if not n.endswith("/%") and caller.may(action, n)), None)
