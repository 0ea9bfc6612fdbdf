"""Route Marathon /v2 requests. All of the adapter's state can be rebuilt from the registry."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import Part
from frameworks.jobs.marathon.api import (
    changes,
    deployments,
    group_changes,
    groups,
    kills,
    listings,
)
from frameworks.jobs.marathon.api.apps import Apps
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal, encode
from frameworks.jobs.marathon.api.events import Events
from frameworks.jobs.marathon.api.group_store import GroupStore
from mesos_py.errors import InvalidValue, shortened, shown
from mesos_py.http.error_responses import not_allowed
from mesos_py.model.job_requests import AFTER
from mesos_py.v1.jobs_pb2 import Response

PREFIX: Final = "/v2"
_MAX_WARNING_CHARS: Final = 3000
_APP: Final = "/apps/(.+)"
_STATUS: Final = "status status[]"
_KILL: Final = "force scale wipe"

# Maps each HTTP method to its handler and the space-separated names of its query parameters.
type _Route = dict[str, tuple[Callable[..., Response | Json], str]]


class Adapter:
    """The Marathon API, served from the state of one job scheduler."""

    def __init__(self, s: State, records: Mapping[str, bytes] | None = None) -> None:
        self._store = GroupStore(records)
        self._apps = Apps()
        # Created when the first client opens an event stream, so that unused events cost nothing.
        self._events: Events | None = None
        s.on_change = self._on_change
        self._routes: dict[str, _Route] = {
            "/apps": {
                "GET": (self._apps.listing, "embed id cmd label"),
                "POST": (changes.create, "force"),
                "PUT": (changes.update_all, "force partialUpdate"),
                "PATCH": (changes.update_all, "force"),
            },
            f"{_APP}/restart": {"POST": (changes.restart, "force")},
            f"{_APP}/versions": {"GET": (listings.list_versions, "")},
            f"{_APP}/tasks": {
                "GET": (listings.list_tasks, _STATUS),
                "DELETE": (kills.kill_all, f"{_KILL} host"),
            },
            f"{_APP}/versions/([^/]+)": {"GET": (listings.show_version, "")},
            f"{_APP}/tasks/([^/]+)": {
                "GET": (listings.show_task, ""),
                "DELETE": (kills.kill_one, _KILL),
            },
            _APP: {
                "GET": (self._apps.show, "embed"),
                "PUT": (changes.update, "force partialUpdate"),
                "PATCH": (changes.update, "force"),
                "DELETE": (changes.delete, "force"),
            },
            r"/groups(?:/|\Z)(.*)": {
                "GET": (partial(groups.read, self._apps), "embed"),
                "POST": (group_changes.create, "force"),
                "PUT": (group_changes.update, "force dryRun"),
                "PATCH": (group_changes.patch, ""),
                "DELETE": (group_changes.delete, "force"),
            },
            "/tasks": {"GET": (listings.list_tasks, _STATUS)},
            "/tasks/delete": {"POST": (kills.kill_given, _KILL)},
            "/deployments": {"GET": (deployments.listing, "")},
            "/deployments/([^/]+)": {"DELETE": (changes.cancel, "force")},
            "/queue": {"GET": (listings.list_queue, "embed")},
            "/queue/(.+)/delay": {"DELETE": (changes.reset_delay, "")},
            "/events": {"GET": (self._read_events, f"event_type plan-format {AFTER}")},
        }

    @property
    def changes(self) -> int:
        """A counter that increases whenever an event is added for the event streams."""
        return self._events.log.count if self._events else 0

    def handle(self, call: Call) -> Response | Json:
        """Answer a Marathon API request. Raises MesosPyError.

        A poll for events returns JSON content instead of a Response. The reply must not be sent
        until the registry writes of the next scheduling round are durable.
        """
        call.scheduler.read_clock()
        call.store = self._store
        route, arguments = self._resolve(call)
        if call.method not in route:
            raise not_allowed(call.method, *route)
        handler, parameters = route[call.method]
        for name in sorted(call.query.keys() - parameters.split()):
            error = InvalidValue(name, call.query[name], "is not a parameter of this route")
            if call.method != "GET":
                raise error
            call.warnings.append(error.message)
        self.publish()
        result = handler(call, *arguments)
        self.publish(call)
        if call.warnings and isinstance(result, Response):
            text = "; ".join(dict.fromkeys(call.warnings)).encode("unicode_escape").decode()
            result.headers["Warning"] = f"299 - {encode(shortened(text, _MAX_WARNING_CHARS))}"
        return result

    def publish(self, call: Call | None = None) -> None:
        """Publish the events for recent changes. Call this after every scheduling round."""
        if self._events is not None:
            self._events.publish(call)

    def _resolve(self, call: Call) -> tuple[_Route, tuple[str, ...]]:
        path = call.path.removeprefix(PREFIX)
        for pattern, route in self._routes.items():
            found = re.fullmatch(pattern, path)
            if found and (len(found.groups()) < 2 or not _names_app(call, *found.groups())):
                return route, found.groups()
        if path in ("/info", "/leader"):
            # The master serves GET for these paths, so only other methods get here.
            raise not_allowed(call.method, "GET")
        # Reply 404 for unsupported routes, because go-marathon treats any 5xx as a dead server.
        raise Refusal(404, f"{call.method} {shown(call.path)} is not served by mesos-py")

    def _read_events(self, call: Call) -> Json:
        events = self._events = self._events or Events(call.state)
        after = call.query.get(AFTER)
        return events.attach(call) if after is None else events.log.read(call, after)

    def _on_change(self, job: Job, part: Part | None) -> None:
        self._apps.invalidate(job)
        if self._events is not None:
            self._events.note(job, part)


def _names_app(call: Call, parent: str, last: str) -> bool:
    """Return whether `PARENT/tasks/LAST` or `PARENT/versions/LAST` is the ID of an app."""
    if (job := call.get(parent)) is not None and last in job.attempts:
        return False
    return call.method == "PUT" or call.get(call.path.removeprefix(f"{PREFIX}/apps/")) is not None
