"""The changes to runs and jobs. The job scheduler authorizes, describes and audits each one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final, NamedTuple

from master.console.changes.form import Form
from master.console.pages.job_api import job_path, request
from master.console.paging import Json
from mesos_py.base.human_units import counted
from mesos_py.errors import Conflict, InvalidValue, Unavailable

_MAX_INTEGER: Final = 2**53
_RETRIES: Final = 10
_RETRY_S: Final = 0.1


class _Action(NamedTuple):
    """An action of the jobs API. The text `done` is formatted with the keys of its reply."""

    route: str
    done: str
    body: Callable[[Form], Json] = lambda _: {}


def _integer(text: str) -> int:
    try:
        return int(text)
    except ValueError:
        raise ValueError("must be an integer") from None


def _variables(text: str) -> dict[str, str]:
    found = {}
    for line in filter(str.strip, text.splitlines()):
        name, equals, value = line.partition("=")
        if not equals:
            raise ValueError("must have one NAME=VALUE on each line")
        found[name.strip()] = value
    return found


def _new_run(form: Form) -> Json:
    env = form.parse("env", "Variables", _variables)
    return {"env": env or None, "scheduled_time": form.text("scheduled_time") or None}


def _parameter(name: str) -> Callable[[Form], Json]:
    return lambda form: {name: form.query.integer(name, 0, 0, _MAX_INTEGER) or None}


_UNREACHABLE: Final = _Action("requeue-unreachable", "stopped waiting for {tasks}")
_OF_JOB: Final = {
    "run": _Action("start", "started run {run}", _new_run),
    "repeat": _Action("start", "started run {run}", _parameter("repeat")),
    "start": _Action("start", "the job is starting"),
    "start-failed": _Action("start", "requeued {indices} of run {run}", lambda _: {"failed": True}),
    "resume": _Action("start", "the job runs at its next trigger", lambda _: {"run": False}),
    "scale": _Action(
        "scale",
        "the job is being scaled, as version {version}",
        lambda form: {"instances": form.parse("instances", "Instances", _integer)},
    ),
    "restart": _Action("restart", "the instances are being replaced, as version {version}"),
    "promote": _Action("promote", "promoted version {version}"),
    "rollback": _Action(
        "rollback", "restored version {restored} as version {version}", _parameter("version")
    ),
    "requeue-unreachable": _UNREACHABLE,
    "stop": _Action("stop", "the job is stopping"),
    "delete": _Action("", "the job is being deleted"),
}
_OF_RUN: Final = {
    "cancel": _Action("cancel", "cancelled {indices}"),
    "requeue": _Action("requeue", "requeued {indices}"),
    "requeue-failed": _Action("requeue", "requeued {indices}", lambda _: {"failed": True}),
    "rerun": _Action("rerun", "submitted the new run as number {number}"),
    "hold": _Action("hold", "put {indices} on hold"),
    "release": _Action("release", "released {indices}"),
    "front": _Action("front", "moved {indices} to the front"),
}
# The actions on a run's page that belong to the run's job.
_THROUGH_JOB: Final = ("start", "requeue-unreachable")
_LABELS: Final = {"env": "Variables", "scheduled_time": "Scheduled time", "instances": "Instances"}


async def job(form: Form) -> list[str]:
    """Change a job, unless it has another version than the page showed."""
    query, path = form.query, job_path(form.query.required("name"))
    action = _OF_JOB[query.choice("action", _OF_JOB) or query.required("action")]
    prefix, _, version = query.required("revision").rpartition(" ")
    # A recreated job's versions restart at 1, so `if_version` cannot detect that the job was
    # replaced. Compare the task ID prefix too.
    if (await request(query, "GET", path, {"limit": "0"}))["task_prefix"] != prefix:
        raise Conflict("the job was deleted and created again since the page showed it")
    try:
        return await _send(form, action, path, if_version=_version(version))
    except Conflict as error:
        if "version" not in error.fields:
            raise
        raise Conflict("The job has changed since this dialog opened. Review it again.") from None


def _version(text: str) -> object:
    """Convert digits to a number, and leave other text for the job scheduler to refuse."""
    return int(text) if text.isdecimal() and len(text) < 20 else text


async def run(form: Form) -> list[str]:
    """Change a submission or one `index` of it, if the action still applies."""
    query = form.query
    name = query.choice("action", (*_OF_RUN, *_THROUGH_JOB)) or query.required("action")
    wanted = {key: value for key in ("number", "index") if (value := query.text(key))}
    found = await request(query, "GET", "/submissions/details", wanted | {"limit": "1"})
    selection: Json = {}
    if name in _THROUGH_JOB:
        action, path = _OF_JOB[name], job_path(found["job"])
    else:
        action, path = _OF_RUN[name], f"/submissions/{found['number']}"
        index = found["records"]["rows"][0]["index"] if "index" in wanted else None
        is_rerun = name == "rerun"
        selection = {"index": index} if is_rerun else {"indices": wanted.get("index")}
    if name not in found["actions"]:
        # Let the job scheduler refuse first, because it audits a denial and knows the reason.
        await _post(form, action, path, selection | {"dry_run": True})
        raise Conflict(f"This no longer applies, because the run is now {found['run_state']}.")
    return await _send(form, action, path, **selection)


async def _send(form: Form, action: _Action, path: str, **more: object) -> list[str]:
    reply = await _post(form, action, path, more | {"dry_run": form.is_dry})
    if form.is_dry:
        return list(reply["effects"])
    count = reply.get("count", 0)
    if not reply.get("changed", True):
        return ["nothing has changed", *reply["warnings"]]
    indices = f"{count} {'index' if count == 1 else 'indices'}"
    done = action.done.format_map(reply | {"indices": indices, "tasks": counted(count, "task")})
    return [done, *reply.get("warnings", ())]


async def _post(form: Form, action: _Action, path: str, more: Json) -> Json:
    body = action.body(form) | more | {"request_id": form.query.text("request_id") or None}
    method, route = ("POST", f"{path}:{action.route}") if action.route else ("DELETE", path)
    try:
        # The dry run of new work is unavailable until the job scheduler has loaded the agents.
        for _ in range(_RETRIES if body["dry_run"] else 0):
            with contextlib.suppress(Unavailable):
                return await request(form.query, method, route, {}, body)
            await asyncio.sleep(_RETRY_S)
        return await request(form.query, method, route, {}, body)
    except InvalidValue as error:
        label = _LABELS.get(error.field.partition(".")[0], error.field)
        raise InvalidValue(label, error.value, error.reason) from None
