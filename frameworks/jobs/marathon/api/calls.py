"""The context of a Marathon API request, and helpers for replies in Marathon's format."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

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

type Json = dict[str, Any]

MAX_DETAILS: Final = 100
# Only jobs with such names are shown as apps. A single other name would make Marathon's Python
# client fail to list any app.
APP_NAME: Final = re.compile(r"[a-z0-9][^/@]*(/[a-z0-9][^/@]*)*")


class Refusal(HttpRefusal):
    """An HTTP error whose JSON reply includes the keys in `content` besides the message."""

    def __init__(self, status: int, message: str, **content: object) -> None:
        super().__init__(status, message)
        self.content = content


@dataclass(slots=True)
class Call:
    """A Marathon API request. The entries of `warnings` are returned in a response header."""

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
        """Read a boolean query parameter, ignoring case."""
        text = (self.query.get(name) or str(default)).lower()
        return fields.choice(name, text, "true", "false") == "true"

    def values(self, name: str) -> set[str]:
        """Return the values of a query parameter that may be repeated."""
        return {each.strip() for each in self.query.get(name, "").split(",")} - {""}

    def may_read(self, job: Job) -> bool:
        """Return whether the caller may see an app's whole definition."""
        return access.may_view(self.caller, job.current.user)

    def may_list(self, user: str) -> bool:
        """Return whether the caller may see the public fields of a Unix user's apps."""
        return self.caller.may_all(Action.VIEW_CONTAINERS) or access.may_view(self.caller, user)

    def apps(self, *, deleted: bool = False) -> list[Job]:
        """Return the visible apps, sorted by name. `deleted` adds apps that are being deleted."""
        jobs = (job for _, job in sorted(self.state.jobs.items()) if deleted or not job.deleting)
        return [job for job in jobs if is_app(job) and self.may_list(job.current.user)]

    def get(self, name: str) -> Job | None:
        """Return the named app, or None if it is missing or hidden from the caller."""
        job = self.state.jobs.get(name)
        exists = job and is_app(job) and not job.deleting and self.may_list(job.current.user)
        return job if exists else None

    def find(self, name: str) -> Job:
        """Return the named app. Raises Refusal (404) if it is missing or hidden from the caller."""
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
        """Return the visible current and past records of a group, its subgroups and its apps."""
        inside = (each for each in self.store.records.values() if is_within(each.name, group))
        return [r for r in inside if not (r.is_app and r.name == group) and self.may_list(r.user)]

    def groups(self, group: str = "") -> dict[str, Record]:
        """Return the current records of a group and its subgroups, by name."""
        return {each.name: each for each in self.records(group) if each.until_s is None}

    def has_group(self, name: str) -> bool:
        """Return whether a group exists and is visible to the caller."""
        return not name or bool(self.groups(name) or self.members(name))

    def require_group(self, name: str) -> None:
        """Raise Refusal unless a group exists and is visible to the caller."""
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
    """Return whether the Marathon API shows a job as an app."""
    return job.type == SERVICE and APP_NAME.fullmatch(job.name) is not None


def encode(content: object) -> str:
    """Return compact JSON, in ASCII and on one line."""
    return json.dumps(content, separators=(",", ":"))


def unknown(kind: str, name: str) -> Refusal:
    """Build the 404 error for a missing app, group, task or deployment."""
    return Refusal(404, f"{kind} {shown(name)} does not exist")


def invalid(errors: Sequence[InvalidValue], app: str = "", status: int = 422) -> Refusal:
    """Build a validation error that lists the invalid fields.

    The message repeats the details, because many clients show only the message.
    """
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
    """Convert an error to a response in Marathon's format."""
    if isinstance(error, InvalidValue):
        error = invalid([error], status=400)
    content = error.content if isinstance(error, Refusal) else {}
    response = json_response({"message": error.message, **content}, status_of(error))
    if isinstance(error, HttpRefusal):
        response.headers.update(error.headers)
    return response
