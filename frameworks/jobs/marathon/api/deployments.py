"""Present job updates and deletions as Marathon deployments."""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Sequence
from typing import Final, Literal, NamedTuple

from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal
from mesos_py.model.job_requests import json_response
from mesos_py.v1.jobs_pb2 import Response

ID_HEADER: Final = "Marathon-Deployment-Id"
STOP: Final = "StopApplication"
_START: Final = "StartApplication"
_SCALE: Final = "ScaleApplication"
# Deletions come before the other steps of a deployment.
STOP_STEP: Final = -1

type Phase = Literal["running", "failing", "succeeded", "abandoned"]
_PHASES: Final[dict[str, Phase]] = {
    "complete": "succeeded",
    # A failed update keeps trying the new version, so its deployment may still succeed.
    "failed": "running",
    "halted": "failing",
    "rolling_back": "failing",
    "rolled_back": "abandoned",
    "cancelled": "abandoned",
}


class Deployment(NamedTuple):
    """One app's part in a deployment."""

    id: str
    phase: Phase
    action: str
    app: str
    time_s: float
    step: int = 0

    @property
    def is_listed(self) -> bool:
        """Whether the deployment appears in `/v2/deployments`.

        A failing deployment stays listed, because scripts treat its disappearance as success.
        """
        return self.phase in ("running", "failing")


def latest(job: Job) -> Deployment:
    """Return an app's latest deployment, which may have ended."""
    update, version, app = job.update, job.current, f"/{job.name}"
    assert update is not None
    own_id = update.deployment or _uuid(job.id, update.first_version, update.start_s)
    if job.deleting:
        stop_id = own_id if update.step == STOP_STEP else _uuid(own_id, job.id)
        return Deployment(stop_id, "running", STOP, app, version.time_s, STOP_STEP)
    phase = _PHASES.get(update.state, "running")
    if job.stopped and phase != "succeeded":
        phase = "abandoned"
    before = job.versions.get(update.origin if update.deployment else update.first_version - 1)
    return Deployment(own_id, phase, action_for(before, version), app, version.time_s, update.step)


def action_for(before: Version | None, after: Version) -> str:
    """Return Marathon's name for the change from one version to another."""
    if before is None:
        return _START
    return _SCALE if before.revision == after.revision else "RestartApplication"


def _uuid(*parts: object) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_OID, repr(parts)))


def new_id(call: Call) -> str:
    """Return an unused deployment ID."""
    return _uuid(call.state.new_id(), call.state.now.wall_s)


def join(call: Call, job: Job, deployment_id: str, origin: int, step: int = 0) -> None:
    """Add an app's latest update to a deployment. `origin` is the app's previous version."""
    assert job.update is not None
    job.update.deployment, job.update.origin, job.update.step = deployment_id, origin, step
    call.state.save(job, job.update)


def references(jobs: Iterable[Job]) -> list[Json]:
    """Return the IDs of the apps' unfinished deployments."""
    ids = {each.id for each in map(latest, jobs) if each.is_listed}
    return [{"id": each} for each in sorted(ids)]


def require_unlocked(call: Call, jobs: Iterable[Job], *, force: bool = False) -> None:
    """Raise Refusal if an app has a deployment in progress, unless the request forces the change.

    `force` is the default for the request's `force` parameter.
    """
    if not call.flag("force", force) and (locks := references(jobs)):
        text = "App is locked by one or more deployments. Add ?force=true to supersede them."
        raise Refusal(409, text, deployments=locks)


def result(deployment_id: str, time_s: float) -> Response:
    """Return the reply to a request that started a deployment."""
    response = json_response({"version": timestamp(time_s), "deploymentId": deployment_id})
    response.headers[ID_HEADER] = deployment_id
    return response


def steps(parts: Sequence[Deployment]) -> list[Json]:
    """Return a deployment's steps. As in Marathon, a new app starts empty and is then scaled."""
    found: dict[float, list[Json]] = {}
    for each in parts:
        if each.action == _START:
            # New apps start in a step of their own, between the deletions and step 0.
            found.setdefault(STOP_STEP / 2, []).append({"action": _START, "app": each.app})
        action = _SCALE if each.action == _START else each.action
        found.setdefault(each.step, []).append({"action": action, "app": each.app})
    return [{"actions": found[step]} for step in sorted(found)]


def plan(deployment_id: str, time_s: float, parts: Sequence[Deployment]) -> Json:
    """Return the `plan` field of a deployment event."""
    version = timestamp(time_s)
    # Marathon's Python client requires the `original` and `target` groups, so send empty groups.
    root = {"id": "/", "version": version, "apps": [], "groups": [], "dependencies": []}
    groups = {"original": root, "target": root}
    return {"id": deployment_id, "version": version, "steps": steps(parts), **groups}


def listing(call: Call) -> Response:
    """List the unfinished deployments."""
    groups: dict[str, list[Deployment]] = {}
    for each in map(latest, call.apps(deleted=True)):
        groups.setdefault(each.id, []).append(each)
    return json_response([_describe(g) for g in groups.values() if any(e.is_listed for e in g)])


def _describe(parts: list[Deployment]) -> Json:
    planned, step = steps(parts), min(each.step for each in parts if each.is_listed)
    current = steps([each for each in parts if each.is_listed and each.step == step])[-1]
    position = next(n for n, e in enumerate(planned, 1) if current["actions"][0] in e["actions"])
    return {
        "id": parts[0].id,
        "version": timestamp(max(each.time_s for each in parts)),
        "affectedApps": [each.app for each in parts],
        "affectedPods": [],
        "steps": planned,
        "currentActions": [each | {"readinessCheckResults": []} for each in current["actions"]],
        "currentStep": position,
        "totalSteps": len(planned),
    }
