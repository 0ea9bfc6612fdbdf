"""Convert a full or partial Marathon app to an apply request of the jobs API."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.marathon.api import definitions
from frameworks.jobs.marathon.api.calls import Call, Json, invalid
from frameworks.jobs.marathon.convert.apps import check_job, job_of, read_app
from frameworks.jobs.marathon.convert.report import Report
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.security.logins.names import account_of

_STRATEGY: Final = "upgradeStrategy"
# Maps deprecated Marathon field names to their current names.
_ALIASES: Final = {"ports": "portDefinitions", "uris": "fetch"}


def apply_body(call: Call, job: Job | None, given: Json, *, partial: bool) -> Json:
    """Build the apply request that makes the app changes in `given`. Raises Refusal."""
    report, known = Report(ignores_unknown=True), Report()
    old = definitions.app_of(job, job.current) if job else {}
    app = read_app(_patched(old, given) if partial else given, report)
    document = job_of(app, report)
    # Marathon's upgradeStrategy uses fractions of the instance count. A service from a job file
    # keeps its fixed `surge` and `unavailable` until a client changes the strategy.
    proportional = (
        job is None
        or job.spec.task.compat_env == "marathon"
        or _STRATEGY in job.current.annotations
        or app[_STRATEGY] != old[_STRATEGY]
    )
    if job is not None:
        before = job_of(read_app(old, known), known)
        document = _rebased(job.current.document, before, document, proportional)
        _keep_volume(job, document, report)
        if job.stopped:
            document["instances"] = app["instances"]
        # Ignore the conversion errors that the stored job already has, because job files allow
        # settings that Marathon apps do not.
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
    """Preserve the job's volume ID, which Marathon cannot express, so the app keeps its data."""
    if not job.spec.task.volumes:
        return
    volume, *others = job.spec.task.volumes
    if others and not isinstance(document.get("volume"), list):
        reason = "the job has several volumes; change it with `mesos-py job apply`"
        report.fail("container.volumes", others[0].path, reason)
    elif "volume" not in document:
        reason = "a persistent volume cannot be removed from an app; delete the app first"
        report.fail("container.volumes", volume.path, reason)
    elif isinstance(document["volume"], dict):
        document["volume"] = document["volume"] | {"id": volume.pattern}


def _patched(old: Json, given: Json) -> Json:
    """Merge a partial update into an app, dropping old fields that conflict with the update."""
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
    """Apply the differences between `before` and `after` to the job definition `document`.

    `before` and `after` are the old and new app, converted to jobs. Applying only the differences
    preserves the job settings that Marathon cannot express.
    """
    changed = {key for key in before | after if before.get(key) != after.get(key)} - {"update"}
    if "ports" in changed:
        # Update `health` and `network` too, because their defaults depend on the ports. Do not
        # overwrite a named Docker network, because the Marathon app shows it as a plain bridge.
        changed.add("health")
        if document.get("network") in (None, "host", "bridge"):
            changed.add("network")
    result = {key: value for key, value in document.items() if key in after or key not in changed}
    result |= {key: value for key, value in after.items() if key in changed}
    if check := result.get("health"):
        kept = ("restart_after", "host") if "http" in check else ("restart_after",)
        result["health"] = check | {
            k: v for k, v in document.get("health", {}).items() if k in kept
        }
    own, new = document.get("update", {}), after.get("update", {})
    # Overwrite an `update` setting only if it still has the value converted from the old app, so
    # that custom values survive. Overwrite `surge` and `unavailable` only if `proportional` is
    # true.
    followed = {key for key, value in before.get("update", {}).items() if own.get(key) == value}
    limits = {"surge", "unavailable"}
    followed = followed | limits if proportional else followed - limits
    if update := own | {key: value for key, value in new.items() if key in followed}:
        result["update"] = update
    return result


def _annotations(app: Json, document: Json) -> Json:
    """Return the app fields that do not survive conversion to a job and back.

    These fields are stored with the job, or clients would see changes that they did not make.
    """
    derived = definitions.derived(document, parse_job(document))
    app = definitions.with_service_ports(app, [])
    keys = sorted((app | derived).keys() - {"role", _STRATEGY})
    return {key: app.get(key) for key in keys if app.get(key) != derived.get(key)}


def defaults_for(caller: Caller, job: Job | None) -> Json:
    """Return the default role and Unix user for an app that does not set them."""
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

    The result serves as a default, because Marathon clients send no default role or user.
    """
    rules = caller.policy.authorizer.rules.get(action, ())
    own = (rule for rule in rules if rule.principals.matches(caller.principal))
    granted = caller.policy.authorizer.admission.grants_of(account_of(caller.principal))
    names = list(granted.get(action) or ())
    names += (name for rule in own for name in sorted(rule.objects.values or ()))
    return next((n for n in names if not n.endswith("/%") and caller.may(action, n)), None)
