"""The routes that change groups. A request affects only the apps that its caller can see."""

from __future__ import annotations

import json
import math

from frameworks.jobs.core.api import access, changes
from frameworks.jobs.core.state.records import Version
from frameworks.jobs.marathon.api import group_bodies
from frameworks.jobs.marathon.api.batch import Batch
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal, invalid
from frameworks.jobs.marathon.api.group_store import Record, is_within, parents
from frameworks.jobs.marathon.api.groups import VERSION_PATH, History
from mesos_py.errors import Forbidden, InvalidValue, shown
from mesos_py.model.job_requests import json_response
from mesos_py.security.authorization.actions import Action
from mesos_py.v1.jobs_pb2 import Response


def create(call: Call, path: str) -> Response:
    """Create a group with its apps and subgroups."""
    given, batch = group_bodies.read(call, call.body), Batch(call)
    if call.has_group(name := group_bodies.resolve(path, given.get("id", ""))):
        raise Refusal(409, f"Group /{name} already exists. Use PUT to change it.")
    if call.get(name):
        raise Refusal(409, f"An app with id [/{name}] already exists.")
    _define(call, batch, name, given)
    response = _deploy(call, batch, name, "create")
    response.status, response.headers["Location"] = 201, f"/v2/groups/{name}"
    return response


def update(call: Call, path: str) -> Response:
    """Create, change, scale or roll back a group."""
    body, batch = call.body, Batch(call, keeps_history=True)
    if body is None and (found := VERSION_PATH.fullmatch(path)):
        # For a rollback, Marathon's Python client puts the version in the URL and sends no body.
        path, body = found[1] or "", {"version": found[2]}
    given = group_bodies.read(call, body)
    if (name := group_bodies.resolve(path, given.get("id", ""))) != path and path:
        call.warnings.append(f"id: {shown(given.get('id'))}: selects the group '/{name}'")
    used = {key for key, value in given.items() if value != []} - {"id"}
    if len(used) > 1 and (key := min(used & {"scaleBy", "version"}, default="")):
        reason = f"cannot be combined with {', '.join(sorted(used - {key}))}"
        raise invalid([InvalidValue(key, given[key], reason)], f"/{name}")
    if "version" in given:
        _roll_back(call, batch, name, given["version"])
    elif "scaleBy" in given:
        _scale(call, batch, name, given["scaleBy"])
    else:
        _define(call, batch, name, given)
    if call.flag("dryRun"):
        batch.check(force=True)
        return json_response({"steps": batch.preview()})
    return _deploy(call, batch, name, "update")


def patch(call: Call, name: str) -> Response:
    """Set or clear a group's `enforceRole`."""
    given, batch = group_bodies.read(call, call.body), Batch(call)
    if others := given.keys() - {"enforceRole"}:
        raise invalid([InvalidValue(min(others), "...", "can be changed only with PUT")])
    call.require_group(name)
    _define(call, batch, name, {"enforceRole": False} | given)
    return _deploy(call, batch, name, "update")


def delete(call: Call, name: str) -> Response:
    """Delete a group with its apps, subgroups and history."""
    _require_existing(call, name)
    batch, records = Batch(call), call.records(name)
    for job in call.members(name):
        batch.delete(job)
    for record in records:
        _require_control(call, record)
    batch.groups = dict.fromkeys(call.groups(name))
    response = _deploy(call, batch, name, "delete")
    call.store.erase(call.state, records)
    return response


def undo(call: Call, batch: Batch, deployment_id: str) -> None:
    """Plan to restore the groups that a deployment changed, and the apps that it removed."""
    current = call.store.current()
    for record in call.groups().values():
        if record.opened_by == deployment_id:
            _remove_group(call, batch, record)
    for record in (each for each in call.records() if each.closed_by == deployment_id):
        if not record.is_app:
            if record.name in batch.groups or record.name not in current:
                _restore_group(call, batch, record)
        elif call.get(record.name) is None:
            if record.version is None:
                reason = "is not kept; create the app again first, or add ?force=true"
                raise Refusal(409, f"the definition of the removed app '/{record.name}' {reason}")
            _restore_app(call, batch, Version(**record.version))


def _deploy(call: Call, batch: Batch, name: str, action: str) -> Response:
    batch.check()
    has_effect = bool(batch.groups or batch.preview())
    response = batch.commit()
    if has_effect:
        reply = json.loads(response.body)
        call.caller.record(f"group_{action}", group=f"/{name}", deployment=reply["deploymentId"])
        event = {"groupId": f"/{name}", "version": reply["version"]}
        call.events.append((batch.user, "group_change_success", event))
    return response


def _require_existing(call: Call, name: str) -> None:
    """Raise Refusal for a missing or hidden group. Access to a hidden group is also audited."""
    names = (*call.state.jobs, *call.store.current())
    if not call.has_group(name) and any(is_within(each, name) for each in names):
        call.caller.denied("group_change", f"/{name}", "the group has no visible app")
    call.require_group(name)


def _scale(call: Call, batch: Batch, name: str, factor: float) -> None:
    _require_existing(call, name)
    for job in call.members(name):
        # Round before `ceil`, because 100 * 1.1 is slightly above 110 in floating point.
        count = 0 if job.stopped else math.ceil(round(job.instances * factor, 9))
        batch.put(job.name, {"instances": count})


def _define(call: Call, batch: Batch, top: str, given: Json) -> None:
    tree, visible = group_bodies.Tree(call, top, given), call.groups(top)

    def is_dropped(name: str, kind: str) -> bool:
        """Return whether the request removes an app or group by omitting it or its parent group."""
        if name in (tree.apps if kind == "apps" else tree.groups):
            return False
        parent = name.rpartition("/")[0]
        return (
            kind in tree.groups[parent] if parent in tree.groups else is_dropped(parent, "groups")
        )

    members = call.members(top)
    for job in members:
        if is_dropped(job.name, "apps"):
            batch.delete(job)
    for name, record in visible.items():
        if is_dropped(name, "groups"):
            _remove_group(call, batch, record)
    for name, fields in tree.groups.items():
        if "enforceRole" in fields:
            batch.enforced[name] = fields["enforceRole"]
    for name, fields in tree.apps.items():
        batch.put(name, fields, partial=False)
    _declare(call, batch, tree, {group for job in members for group in parents(job.name)})


def _declare(call: Call, batch: Batch, tree: group_bodies.Tree, implied: set[str]) -> None:
    """Add the groups in a request to `batch`. `implied` names groups that already have apps."""
    visible, stored = call.groups(), call.store.current()
    # A group belongs to the owner of its apps. If there are several owners, prefer the caller.
    versions = sorted(batch.versions.values(), key=lambda each: each.owner == call.caller.principal)
    members = {group: each for each in versions for group in parents(each.spec.name)}
    for name, fields in tree.groups.items():
        source = visible.get(name) or members.get(name)
        owner, user = (source.owner, source.user) if source else (call.caller.principal, batch.user)
        old, new = visible.get(name) or Record(name, owner, user), Record(name, owner, user)
        new.dependencies = fields.get("dependencies", old.dependencies)
        new.enforces_role = fields.get("enforceRole", old.enforces_role)
        _check_settings(new)
        # Store no record for an existing group whose settings are unchanged. This lets several
        # owners share a group such as /prod. A record would belong to only one of them.
        exists = name in visible or (name in members and (name in implied or name in stored))
        if name and not (exists and _same_settings(old, new)):
            _set_group(call, batch, new, stored.get(name))


def _same_settings(one: Record, other: Record) -> bool:
    return (one.dependencies, one.enforces_role) == (other.dependencies, other.enforces_role)


def _check_settings(record: Record) -> None:
    name = record.name
    if record.enforces_role and (not name or "/" in name):
        raise invalid([InvalidValue("enforceRole", True, "needs a top-level group")], f"/{name}")
    for each in record.dependencies:
        if is_within(each, name) or is_within(name, each):
            raise invalid([InvalidValue("dependencies", f"/{each}", "form a cycle")], f"/{name}")


def _roll_back(call: Call, batch: Batch, name: str, version: str) -> None:
    then, now = History(call, name).at(version), call.groups(name)
    for job in call.members(name):
        if job.name not in then.apps:
            batch.delete(job)
    for each in then.apps.values():
        _restore_app(call, batch, each)
    for group, record in now.items():
        if group not in then.groups:
            _remove_group(call, batch, record)
    for group, record in then.groups.items():
        if group not in now or not _same_settings(now[group], record):
            _restore_group(call, batch, record)


def _restore_app(call: Call, batch: Batch, version: Version) -> None:
    if (job := call.get(version.spec.name)) is None:
        call.caller.require(Action.TEARDOWN_FRAMEWORKS, version.owner)
    elif job.stopped and changes.is_current(job, version):
        return  # `job stop` adds no version, so a group rollback must not restart the stopped app.
    batch.restore(version)


def _restore_group(call: Call, batch: Batch, old: Record) -> None:
    new = Record(old.name, old.owner, old.user)
    new.dependencies, new.enforces_role = old.dependencies, old.enforces_role
    _set_group(call, batch, new, call.store.current().get(old.name))


def _set_group(call: Call, batch: Batch, new: Record, old: Record | None) -> None:
    if old is not None:
        _require_control(call, old)
    if new.owner != call.caller.principal:
        _require_control(call, new)
    call.caller.require(Action.RUN_TASKS, new.user)
    if new.enforces_role:
        call.caller.require(Action.REGISTER_FRAMEWORKS, new.name)
    batch.groups[new.name] = new


def _remove_group(call: Call, batch: Batch, record: Record) -> None:
    _require_control(call, record)
    batch.groups[record.name] = None


def _require_control(call: Call, record: Record) -> None:
    if not access.may_view(call.caller, record.user):
        reason = "another owner uses this name"
        error = call.caller.denied("group_change", f"/{record.name}", reason)
        raise Forbidden(f"id: '/{record.name}': {reason}", **error.fields)
    call.caller.require(Action.TEARDOWN_FRAMEWORKS, record.owner)
