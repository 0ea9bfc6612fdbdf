"""The app changes of one request. All changes are validated before any is applied."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.api import access, changes, proposals
from frameworks.jobs.core.control import dependencies
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.core.spec.job import SERVICE, check_name
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.marathon.api import definitions, deployments, merging, ordering
from frameworks.jobs.marathon.api.calls import APP_NAME, Call, Json, Refusal, invalid
from frameworks.jobs.marathon.api.deployments import STOP, STOP_STEP, Deployment
from frameworks.jobs.marathon.api.group_store import Record, parents
from frameworks.jobs.protocol import field_of
from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.v1.jobs_pb2 import Response

MAX_APPS: Final = 200
# The minimum gap between version timestamps. Marathon clients identify a version by its time in
# milliseconds, so the times must differ.
_MIN_GAP_S: Final = 0.002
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
    """The changes that make up one Marathon deployment.

    Add changes with `put`, `restore` and `delete`, then call `check` and `commit`. Methods other
    than `commit` raise MesosPyError. With `keeps_history`, deleted apps are stored for a rollback
    of their group.

    Attributes:
        groups: The new record of each changed group, or None to remove the group.
        enforced: For each group, whether its name is the default role of its new apps.
    """

    def __init__(self, call: Call, *, keeps_history: bool = False) -> None:
        self.groups: dict[str, Record | None] = {}
        self.enforced = {name: each.enforces_role for name, each in call.groups().items()}
        self._keeps_history = keeps_history
        self._call = call
        self._deleted: list[Job] = []
        self._steps: dict[str, int] = {}
        self._proposals: list[proposals.Proposal] = []
        self._stay_stopped: set[Job] = set()
        self._causes: dict[str, str] = {}

    @property
    def jobs(self) -> list[Job]:
        """The apps to change."""
        return [each.job for each in self._proposals]

    @property
    def versions(self) -> dict[str, Version]:
        """The definition that each visible app will have, by name."""
        gone = set(self._deleted)
        staying = {job.name: job.current for job in self._call.apps() if job not in gone}
        return staying | {each.job.name: each.version for each in self._proposals}

    def delete(self, job: Job) -> None:
        """Plan to delete an app."""
        self._deleted.append(self._call.find_to_change(job.name))

    def put(self, name: str, given: Json, *, partial: bool = True) -> None:
        """Plan to create or change an app. If only `version` is given, restore that version."""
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
                # A stopped app is shown with 0 instances. Keep its real count for `job start`.
                given = given | {"instances": job.instances}
                self._stay_stopped.add(job)
            if not (job or given.get("role")) and self.enforced.get(top := name.partition("/")[0]):
                given = given | {"role": top}
            if job and partial and keys == {"instances"}:
                self._causes[name] = "scale"
            self._add(merging.apply_body(call, job, given | {"id": f"/{name}"}, partial=partial))

    def restore(self, version: Version, *, keep_tasks: bool = False) -> None:
        """Plan to roll an app back to a version, including that version's instance count.

        With `keep_tasks`, the version's running tasks are kept, even if a later restart has begun
        to replace them.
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
        # Force a new revision in two cases. A changed label must restart the tasks, because scripts
        # change labels to make Marathon pull an image again. A re-created app needs a new version,
        # so that its group's history shows that the app was absent.
        if job.deleting or _is_relabelled(job, proposal.version):
            proposal.version.revision = 0
            access.require_space(call.state, job, proposal.version)
        self._proposals.append(proposal)

    def check(self, *, force: bool = False) -> None:
        """Check the changes as a whole. With `force`, they may supersede any deployment."""
        call, changed = self._call, self._changed()
        versions, visible = self.versions, call.groups()
        created = [each.version for each in changed if _is_new(each.job)]
        new_names = {each.spec.name for each in created}
        for name, record in visible.items():
            # As in Marathon, a new app replaces an empty group with the same ID. `_check_names`
            # rejects the app if the group is not empty.
            if record.owner == call.caller.principal and new_names & {name, *parents(name)}:
                self.groups.setdefault(name, None)
        groups = {name: each for name, each in (visible | self.groups).items() if each}
        if created or self.groups:
            self._check_names(new_names, versions, groups)
        for version in created:
            _check_role(version, groups)
        rewires = bool(self.groups) or any(
            _is_new(each.job) or each.job.spec.after != each.version.spec.after for each in changed
        )
        names = [job.name for job in self.jobs]
        self._steps = ordering.steps(names, versions, groups, self.groups, strict=rewires)
        call.store.require_room(call.state, self.groups)
        if not force:
            locked = [e.job for e in changed if not (_is_new(e.job) or _suspends_crash_loop(e))]
            deployments.require_unlocked(call, locked + self._deleted)

    def _check_names(
        self, created: set[str], versions: dict[str, Version], groups: dict[str, Record]
    ) -> None:
        """Refuse to give an app and a group the same ID."""
        added = self.groups.keys() & groups.keys()
        new_groups = added.union(*map(parents, created | added))
        all_groups = set(groups).union(*map(parents, (*versions, *groups)))
        if clashes := (created & all_groups) | (new_groups & versions.keys()):
            reason = "groups and apps may not have the same ID"
            raise invalid([InvalidValue("id", f"/{min(clashes)}", reason)])

    def _changed(self) -> list[proposals.Proposal]:
        return [each for each in self._proposals if not self._repeats(each)]

    def _repeats(self, proposal: proposals.Proposal) -> bool:
        """Return whether the proposed version is deployed, or is being deployed."""
        job = proposal.job
        is_same = changes.is_current(job, proposal.version) and not (job.stopped or job.deleting)
        return is_same and deployments.latest(job).phase != "abandoned"

    def preview(self) -> list[Json]:
        """Return the deployment steps that `commit` would start."""
        parts = [Deployment("", "running", STOP, f"/{j.name}", 0, STOP_STEP) for j in self._deleted]
        for job, version, *_ in self._changed():
            action = deployments.action_for(None if _is_new(job) else job.current, version)
            parts.append(Deployment("", "running", action, f"/{job.name}", 0, self._step(job)))
        return deployments.steps(parts)

    def _step(self, job: Job) -> int:
        return self._steps.get(job.name, 0) + bool(self._deleted)

    def commit(self) -> Response:
        """Start the deployment, and return the reply.

        If nothing changes, the reply names a deployment that is already running, if there is one.
        """
        call, s, new = self._call, self._call.state, self._changed()
        time_s = self._version_time_s()
        is_repeat = not (new or self._deleted or self.groups)
        if is_repeat and (running := deployments.references(self.jobs)):
            return deployments.result(running[0]["id"], time_s)
        deployment_id = deployments.new_id(call)
        call.store.replace(s, self.groups, deployment_id, time_s)
        self._take_over_waiting(new, deployment_id)
        for job in self._deleted:
            self._remove(job, deployment_id, time_s)
        # Install the apps with explicit service ports first, so that those ports are not assigned
        # automatically to other apps.
        for proposal in sorted(new, key=_lacks_service_port):
            self._install(proposal, deployment_id, time_s)
        if self.groups or self._deleted:
            call.store.prune(s)
        if not (new or self._deleted):
            # Clients wait for this event even if the deployment has no steps.
            outcome = {"id": deployment_id, "plan": deployments.plan(deployment_id, time_s, [])}
            call.events.append((self.user, "deployment_success", outcome))
        call.warnings += [
            f"dependencies: '/{name}' does not exist, so '/{job.name}' does not wait for it"
            for job in self.jobs
            for name in job.spec.after
            if not any(dependencies.matching(s, job.current, [name]))
        ]
        return deployments.result(deployment_id, time_s)

    def _version_time_s(self) -> float:
        """Return the new version's timestamp, or the latest version's if nothing has changed."""
        call, now_s = self._call, self._call.state.now.wall_s
        times = [job.current.time_s for job in self.jobs + self._deleted if job.versions]
        times += [each.since_s for name, each in call.groups().items() if name in self.groups]
        is_same = all(changes.is_current(each.job, each.version) for each in self._proposals)
        if is_same and not (self._deleted or self.groups):
            return max(times, default=now_s)
        # Pick a later time than the other recent changes. Otherwise two requests in one millisecond
        # would appear as one version of a group.
        others = [job.current.time_s for job in call.state.jobs.values()]
        others += [each.until_s or each.since_s for each in call.store.records.values()]
        times += [each for each in others if each < now_s + 1]
        return max(now_s, max(times, default=0) + _MIN_GAP_S)

    @property
    def user(self) -> str:
        """The deployment's Unix user. Callers who may view that user's apps see the deployment."""
        users = [each.version.user for each in self._proposals]
        users += [job.current.user for job in self._deleted]
        users += [each.user for each in self.groups.values() if each]
        default = merging.defaults_for(self._call.caller, None)["user"]
        return users[0] if users else default or self._call.scheduler.default_user

    def _take_over_waiting(self, new: list[proposals.Proposal], deployment_id: str) -> None:
        """Move the unchanged apps of a superseded deployment into the new one.

        Suppose that `web` waits for a broken `db`, and a second request corrects only `db`. If
        `web` stayed in the old deployment, it would start without waiting for the corrected `db`.
        """
        changed = {each.job for each in new if each.job.versions}.union(self._deleted)
        superseded = {each["id"] for each in deployments.references(changed)}
        for job in self.jobs:
            update = None if job in changed else job.update
            if update and update.deployment in superseded and deployments.latest(job).is_listed:
                deployments.join(self._call, job, deployment_id, update.origin, self._step(job))
                self._call.state.wake(job)

    def _remove(self, job: Job, deployment_id: str, time_s: float) -> None:
        call, s = self._call, self._call.state
        if self._keeps_history:
            call.store.archive(s, job, deployment_id, time_s)
        outcome = changes.delete(s, call.caller, job, {})
        deployments.join(call, job, deployment_id, job.current.number, STOP_STEP)
        changes.finish(s, call.caller, job, "delete", outcome)

    def _install(self, proposal: proposals.Proposal, deployment_id: str, time_s: float) -> None:
        call, s, job = self._call, self._call.state, proposal.job
        before = 0 if _is_new(job) else job.current.number
        job.deleting = False
        resume, cause = job not in self._stay_stopped, self._causes.get(job.name, "apply")
        outcome = proposals.install(s, call.caller, proposal, resume=resume, cause=cause)
        if job.current is proposal.version:
            # Give all apps of a request the same version timestamp, which also identifies the
            # version of their group.
            job.current.time_s = time_s
            s.save(job, job.current)
        deployments.join(call, job, deployment_id, before, self._step(job))
        changes.finish(s, call.caller, job, "apply", outcome)
        call.warnings += [each for each in outcome.warnings if field_of(each) != "after"]


def _is_new(job: Job) -> bool:
    # An app that is being deleted counts as new, because scripts re-create an app while its old
    # tasks are still draining.
    return job.deleting or not job.versions


def _is_relabelled(job: Job, version: Version) -> bool:
    """Return whether a version changes a Marathon app's labels without replacing its tasks.

    Marathon tasks get the labels as environment variables, so running tasks would keep old values.
    """
    same = (each for each in reversed(job.versions.values()) if each.revision == version.revision)
    spec = version.spec
    return spec.task.compat_env == "marathon" and next(same, version).spec.labels != spec.labels


def _suspends_crash_loop(proposal: proposals.Proposal) -> bool:
    """Return whether a crashing app without a health check is being scaled to 0 instances.

    This change needs no `force`, because Marathon would already consider the app's previous
    deployment complete.
    """
    job = proposal.job
    has_crashed = job.update is not None and job.update.failures > 0
    return has_crashed and job.spec.task.health is None and not proposal.version.spec.instances


def _check_role(version: Version, groups: dict[str, Record]) -> None:
    top = groups.get(version.spec.name.partition("/")[0])
    if top is not None and top.enforces_role and version.role != top.name:
        reason = f"must be {top.name!r}, because the group has enforceRole"
        raise invalid([InvalidValue("role", version.role, reason)], f"/{version.spec.name}")


def _lacks_service_port(proposal: proposals.Proposal) -> bool:
    return not all(port.service for port in proposal.version.spec.task.ports)
