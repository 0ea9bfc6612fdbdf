"""The changes that one request makes to apps. All are checked before the first is made."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.api import access, changes, proposals
from frameworks.jobs.core.control import dependencies
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.spec.job import SERVICE, check_name
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.marathon.api import definitions, deployments, merging
from frameworks.jobs.marathon.api.calls import APP_NAME, Call, Json, Refusal, invalid
from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.v1.jobs_pb2 import Response

MAX_APPS: Final = 200
_ROUTE_WORDS: Final = ("restart", "tasks", "versions")


def name_of(app_id: object) -> str:
    """Return the name of the job for an app's `id`. Raises Refusal."""
    if isinstance(app_id, str):
        app_id = "/".join(part for part in app_id.split("/") if part not in ("", "."))
    try:
        name = check_name("id", app_id)
    except InvalidValue as error:
        raise invalid([error]) from None
    if not APP_NAME.fullmatch(name):
        reason = "each part must start with a lower-case letter or a digit"
    elif "/" in name and name.rpartition("/")[2] in _ROUTE_WORDS:
        reason = f"must not end with {', '.join(_ROUTE_WORDS)}"
    else:
        return name
    raise invalid([InvalidValue("id", f"/{name}", reason)])


class Batch:
    """The new versions of a deployment. Methods other than `commit` raise MesosPyError."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self._proposals: list[proposals.Proposal] = []
        self._stay_stopped: set[Job] = set()
        self._causes: dict[str, str] = {}

    @property
    def jobs(self) -> list[Job]:
        """The apps to change."""
        return [each.job for each in self._proposals]

    def put(self, name: str, given: Json, *, partial: bool = True) -> None:
        """Plan to create or change an app. A lone `version` restores that version."""
        call = self._call
        keys = {key for key, value in given.items() if value is not None} - {"id"}
        if keys == {"version"}:
            found = call.find_to_change(name)
            self.restore(definitions.find_version(call, found, given["version"]))
        else:
            job = call.get(name) and call.find_to_change(name)
            if name in call.state.jobs:
                proposals.require_editor(call.caller, call.state.jobs[name])
            if job and job.stopped and given.get("instances") in ((0, None) if partial else (0,)):
                # It shows 0 instances, but `job start` needs its own count.
                given = given | {"instances": job.instances}
                self._stay_stopped.add(job)
            if job and partial and keys == {"instances"}:
                self._causes[name] = "scale"
            self._add(merging.apply_body(call, job, given | {"id": f"/{name}"}, partial=partial))

    def restore(self, version: Version, *, keep_tasks: bool = False) -> None:
        """Plan to return to a version and its count.

        With `keep_tasks`, the version's tasks also survive a restart that has begun since.
        """
        access.require_launch(self._call.state, self._call.caller, version)
        self._causes[version.spec.name] = "rollback"
        self._add(
            {
                "job": version.document,
                "annotations": version.annotations,
                "secrets": {
                    "env": version.secret_env,
                    "files": version.secret_files,
                    "registry_config": version.registry_config or None,
                },
                "restores": version,
            }
        )
        if keep_tasks and (planned := self._proposals[-1].version).runs_like(version):
            planned.revision = version.revision

    def _add(self, body: Json) -> None:
        call, spec = self._call, parse_job(body["job"])
        if len(self._proposals) >= MAX_APPS:
            raise TooLarge(f"body: one request may change {MAX_APPS} apps", limit=MAX_APPS)
        if any(job.name == spec.name for job in self.jobs):
            raise invalid([InvalidValue("id", f"/{spec.name}", "is given twice")])
        other = call.state.jobs.get(spec.name)
        if other is not None and other.type != SERVICE and call.may_read(other):
            raise Refusal(409, f"id: '/{spec.name}': a {other.type} job has this name")
        job = proposals.job_for(call.state, call.caller, spec)
        if job.deleting and job.current.owner != call.caller.principal:
            raise Refusal(409, f"id: '/{spec.name}': another owner's app is still being deleted")
        try:
            proposal = proposals.check(
                call.scheduler, call.caller, job, spec, body, self._proposals
            )
        except InvalidValue as error:
            field = "dependencies" if error.field == "after" else error.field
            raise invalid(
                [InvalidValue(field, error.value, error.reason)], f"/{spec.name}"
            ) from None
        self._proposals.append(proposal)

    def require_unlocked(self) -> None:
        """Refuse to supersede a deployment without `force`."""
        changed = (each.job for each in self._proposals if not self._repeats(each))
        existing = (job for job in changed if job.versions and not job.deleting)
        deployments.require_unlocked(self._call, existing)

    def _repeats(self, proposal: proposals.Proposal) -> bool:
        """Return whether an unfinished deployment is already installing the proposed version."""
        job = proposal.job
        is_same = changes.is_current(job, proposal.version) and not (job.stopped or job.deleting)
        return is_same and deployments.latest(job).is_listed

    def commit(self) -> Response:
        """Start the deployment. An app that it would not change stays in its running one."""
        call, s = self._call, self._call.state
        new = [each for each in self._proposals if not self._repeats(each)]
        if self._proposals and not new:
            return deployments.result(call, deployments.latest(self.jobs[0]).id, self.jobs)
        deployment_id = deployments.new_id(call)
        # Apps that name their service ports come first, so that no other is assigned one of them.
        for proposal in sorted(new, key=_lacks_service_port):
            job = proposal.job
            # Scripts create an app again right after deleting it, while its tasks still drain.
            is_new, job.deleting = job.deleting or not job.versions, False
            before = 0 if is_new else job.current.number
            resume, cause = job not in self._stay_stopped, self._causes.get(job.name, "apply")
            outcome = proposals.install(s, call.caller, proposal, resume=resume, cause=cause)
            deployments.join(call, job, deployment_id, before)
            changes.finish(s, call.caller, job, "apply", outcome)
            call.warnings += [each for each in outcome.warnings if not each.startswith("after:")]
        call.warnings += [
            f"dependencies: '/{name}' does not exist, so '/{job.name}' does not wait for it"
            for job in self.jobs
            for name in job.spec.after
            if not any(dependencies.matching(s, job.current, [name]))
        ]
        return deployments.result(call, deployment_id, self.jobs)


def _lacks_service_port(proposal: proposals.Proposal) -> bool:
    return not all(port.service for port in proposal.version.spec.task.ports)
