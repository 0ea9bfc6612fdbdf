"""The routes that change apps and deployments."""

from __future__ import annotations

from typing import Any

from frameworks.jobs.core.api import changes
from frameworks.jobs.core.control import attempts, rollbacks, updates
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.marathon.api import apps, definitions, deployments, group_changes
from frameworks.jobs.marathon.api.batch import Batch, name_of
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal, encode, unknown
from mesos_py.errors import InvalidValue, shown
from mesos_py.v1.jobs_pb2 import Response


def create(call: Call) -> Response:
    """Create an app, and reply with its definition."""
    given, batch = _object(call.body), Batch(call)
    if call.get(name := name_of(given.get("id"))):
        raise Refusal(409, f"An app with id [/{name}] already exists.")
    batch.put(name, given)
    batch.check()
    response, (job,) = _created(batch.commit(), name), batch.jobs
    app: dict[str, Any] = definitions.describe(job, job.current) | apps.status(job) | {"tasks": []}
    response.body = encode(app).encode()
    return response


def update(call: Call, name: str) -> Response:
    """Change an app. A PUT request creates the app if it does not exist."""
    given, name = _object(call.body), name_of(name)
    if (app_id := given.get("id")) and str(app_id).strip("/") != name:
        call.warnings.append(f"id: {shown(app_id)}: the path's '/{name}' is used instead")
    existed = call.get(name) is not None
    response = _update(call, [given | {"id": name}])
    return response if existed else _created(response, name)


def update_all(call: Call) -> Response:
    """Change several apps in one deployment."""
    if not isinstance(call.body, list) or not call.body:
        raise InvalidValue("body", "...", "must be a JSON array of one or more apps")
    return _update(call, list(map(_object, call.body)))


def _update(call: Call, given: list[Json]) -> Response:
    batch, partial = Batch(call), call.flag("partialUpdate", True)
    for each in given:
        name = name_of(each.get("id"))
        if call.method == "PATCH":
            call.find_to_change(name)
        batch.put(name, each, partial=partial)
    batch.check()
    return batch.commit()


def _object(value: object) -> Json:
    if not isinstance(value, dict):
        raise InvalidValue("body", "...", "an app must be a JSON object")
    return value


def _created(response: Response, name: str) -> Response:
    response.status, response.headers["Location"] = 201, f"/v2/apps/{name}"
    return response


def restart(call: Call, name: str) -> Response:
    """Replace all of an app's tasks in a rolling restart."""
    job, deployment_id = call.find_to_change(name), deployments.new_id(call)
    deployments.require_unlocked(call, [job])
    before = job.current.number
    outcome = changes.restart(call.state, call.caller, job, {})
    deployments.join(call, job, deployment_id, before)
    changes.finish(call.state, call.caller, job, "restart", outcome)
    return deployments.result(deployment_id, job.current.time_s)


def delete(call: Call, name: str) -> Response:
    """Delete an app. As in Marathon, `force` defaults to true."""
    job = call.find_to_change(name)
    deployments.require_unlocked(call, [job], force=True)
    outcome = changes.delete(call.state, call.caller, job, {})
    changes.finish(call.state, call.caller, job, "delete", outcome)
    call.warnings += outcome.warnings
    return deployments.result(deployments.latest(job).id, call.state.now.wall_s)


def cancel(call: Call, deployment_id: str) -> Response:
    """Roll back a deployment. With `?force=true`, stop the deployment without rolling back."""
    jobs = [job for job in call.apps(deleted=True) if deployments.latest(job).id == deployment_id]
    if not deployments.references(jobs):
        raise unknown("DeploymentPlan", deployment_id)
    kept = {each.name for each in call.records() if each.closed_by == deployment_id}
    for job in jobs:
        if not job.deleting:
            call.find_to_change(job.name)
        elif job.name not in kept or (call.flag("force") and all(j.deleting for j in jobs)):
            raise Refusal(409, f"the deletion of '/{job.name}' cannot be undone; create it again")
    jobs = [job for job in jobs if not job.deleting]
    if not call.flag("force"):
        return _undo(call, deployment_id, jobs)
    for job in jobs:
        if deployments.latest(job).is_listed:
            updates.enter(call.state, job, "cancelled", "")
            changes.finish(call.state, call.caller, job, "cancel", changes.Outcome())
    return Response(status=202)


def _undo(call: Call, deployment_id: str, jobs: list[Job]) -> Response:
    batch = Batch(call)
    for job in jobs:
        assert job.update is not None
        if job.update.deployment and not job.update.origin:
            batch.delete(job)
        elif (before := _undo_target(job)) is None:
            raise Refusal(409, f"'/{job.name}' has no version to return to; add ?force=true")
        else:
            batch.restore(before, keep_tasks=True)
    group_changes.undo(call, batch, deployment_id)
    batch.check(force=True)
    return batch.commit()


def _undo_target(job: Job) -> Version | None:
    """Return the version to restore when the latest deployment is undone.

    Prefer the version that preceded the deployment. If that version never became stable, fall back
    to a stable version.
    """
    update = job.update
    assert update is not None
    # An update from `job apply` does not set `origin`, so use the version before the update.
    number = update.origin if update.deployment else update.first_version - 1
    origin = job.versions.get(number)
    if origin is not None and rollbacks.has_worked(job, origin):
        return origin
    stable = [each for each in job.versions.values() if each.stable]
    # Prefer a stable version from before the deployment. There may be none if the deployment
    # repeats a version that is already stable, so fall back to any stable version.
    earlier = [each for each in stable if each.number <= number] or stable
    return earlier[-1] if earlier else origin if update.deployment else None


def reset_delay(call: Call, name: str) -> Response:
    """Clear an app's restart backoff, so that its waiting instances start now."""
    s, job = call.state, call.find_to_change(name)
    attempts.drop_retries(s, job, list(job.retries.values()))
    s.wake(job)
    changes.finish(s, call.caller, job, "reset_backoff", changes.Outcome())
    return Response(status=204)
