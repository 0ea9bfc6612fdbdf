"""A request, the apps that its caller can see, and replies and errors in Marathon's shapes."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias

from frameworks.jobs.core.api import access
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.marathon.api.group_store import GroupStore, Record, is_within
from mesos_py.config import fields
from mesos_py.errors import InvalidValue, MesosPyError, shortened, shown
from mesos_py.http.error_responses import HttpRefusal, status_of
from mesos_py.model.job_requests import json_response
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed
from mesos_py.v1.jobs_pb2 import Response

Json: TypeAlias = dict[str, Any]

MAX_DETAILS: Final = 100
# One name outside this pattern would make the Python client fail to list any app.
APP_NAME: Final = re.compile(r"[a-z0-9][^/]*(/[a-z0-9][^/]*)*")


class Refusal(HttpRefusal):
    """An error whose reply has further keys."""

    def __init__(self, status: int, message: str, **content: object) -> None:
        super().__init__(status, message)
        self.content = content


@dataclass(slots=True)
class Call:
    """A request. `warnings` collects what the reply reports in a header."""

    scheduler: JobScheduler
    caller: Caller
    method: str
    path: str
    query: Mapping[str, str]
    body: object = None
    accept: str = ""
    warnings: list[str] = field(default_factory=list)
    store: GroupStore = field(default_factory=GroupStore)
    # Extra events that do not come from a change to an app, as (Unix user, type, content).
    events: list[tuple[str, str, Json]] = field(default_factory=list)

    @property
    def state(self) -> State:
        """The scheduler's state."""
        return self.scheduler.state

    def flag(self, name: str, default: bool = False) -> bool:
        """Read a boolean parameter in any letter case."""
        text = (self.query.get(name) or str(default)).lower()
        return fields.choice(name, text, "true", "false") == "true"

    def values(self, name: str) -> set[str]:
        """Read a parameter that may be repeated."""
        return {each.strip() for each in self.query.get(name, "").split(",")} - {""}

    def may_read(self, job: Job) -> bool:
        """Return whether the caller may see an app's whole definition."""
        return access.may_view(self.caller, job.current.user)

    def may_list(self, user: str) -> bool:
        """Return whether the caller may see what a load balancer needs of a user's apps."""
        return self.caller.may_all(Action.VIEW_CONTAINERS) or access.may_view(self.caller, user)

    def apps(self, *, deleted: bool = False) -> list[Job]:
        """Return the visible apps by name. `deleted` includes those whose tasks are ending."""
        jobs = (job for _, job in sorted(self.state.jobs.items()) if deleted or not job.deleting)
        return [job for job in jobs if is_app(job) and self.may_list(job.current.user)]

    def get(self, name: str) -> Job | None:
        """Return a visible app, if there is one."""
        job = self.state.jobs.get(name)
        exists = job and is_app(job) and not job.deleting and self.may_list(job.current.user)
        return job if exists else None

    def find(self, name: str) -> Job:
        """Return a visible app. Raises Refusal."""
        if (job := self.get(name)) is None:
            raise unknown("App", f"/{name}")
        return job

    def select(self, name: str) -> list[Job]:
        """Return one app, or for `GROUP/*` all apps below a path."""
        if name.rpartition("/")[2] != "*":
            return [self.find(name)]
        self.require_group(name[:-2])
        return self.members(name[:-2])

    def members(self, group: str) -> list[Job]:
        """Return the visible apps at any depth of a group. The root group's name is empty."""
        return [job for job in self.apps() if job.name != group and is_within(job.name, group)]

    def records(self, group: str = "") -> list[Record]:
        """Return the visible records of a group and of all that it contains or contained."""
        inside = (each for each in self.store.records.values() if is_within(each.name, group))
        return [r for r in inside if not (r.is_app and r.name == group) and self.may_list(r.user)]

    def groups(self, group: str = "") -> dict[str, Record]:
        """Return the current records of a group and its subgroups, by name."""
        return {each.name: each for each in self.records(group) if each.until_s is None}

    def has_group(self, name: str) -> bool:
        """Return whether a group exists for the caller."""
        return not name or bool(self.groups(name) or self.members(name))

    def require_group(self, name: str) -> None:
        """Raise Refusal unless a group exists for the caller."""
        if not self.has_group(name):
            raise unknown("Group", f"/{name}")

    def find_to_change(self, name: str) -> Job:
        """Return an app that the caller may stop."""
        with concealed(self.get(name) is not None, unknown("App", f"/{name}")):
            if (job := self.get(name)) is not None:
                access.require_control(self.caller, job)
            access.find_to_change(self.state, self.caller, name)
        return self.find(name)


def is_app(job: Job) -> bool:
    """Return whether /v2 shows a job."""
    return job.type == SERVICE and APP_NAME.fullmatch(job.name) is not None


def encode(content: object) -> str:
    """Return compact JSON, in ASCII and on one line."""
    return json.dumps(content, separators=(",", ":"))


def unknown(kind: str, name: str) -> Refusal:
    """Build a 404."""
    return Refusal(404, f"{kind} {shown(name)} does not exist")


def invalid(errors: Sequence[InvalidValue], app: str = "", status: int = 422) -> Refusal:
    """Build the error that lists refused fields. Many clients show only its message."""
    details = [
        {"path": _path(each.field), "errors": [f"{shown(each.value)}: {each.reason}"]}
        for each in errors[:MAX_DETAILS]
    ]
    summary = shortened("; ".join(each.message for each in errors[:MAX_DETAILS]), 2000)
    subject = f"{shown(app)}: " if app else ""
    heading = "Object is not valid" if status == 422 else "Invalid request"
    return Refusal(status, f"{heading}: {subject}{summary}", details=details)


def _path(name: str) -> str:
    return "/" + name.translate(str.maketrans(".[]", "/()"))


def error_response(error: MesosPyError) -> Response:
    """Encode an error."""
    if isinstance(error, InvalidValue):
        error = invalid([error], status=400)
    content = error.content if isinstance(error, Refusal) else {}
    response = json_response({"message": error.message, **content}, status_of(error))
    if isinstance(error, HttpRefusal):
        response.headers.update(error.headers)
    return response
