"""The routes that read apps. They use a cache, as load balancers fetch all apps on every event."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from frameworks.jobs.core.state.records import Job
from frameworks.jobs.marathon.api import definitions, deployments, selectors, tasks
from frameworks.jobs.marathon.api.calls import Call, Json, encode
from mesos_py.errors import shown
from mesos_py.v1.jobs_pb2 import Response

_FAILURES: Final = frozenset({"tasks", "lastTaskFailure"})
_EMBEDS: Final = _FAILURES | {
    "count",
    "counts",
    "deployments",
    "readiness",
    "taskStats",
    "failures",
}


def status(job: Job) -> Json:
    """Return an app's task counts and deployments, which every app reply includes."""
    counts = tasks.counts(job, job.attempts.values())
    return {
        **{f"tasks{key.title()}": count for key, count in counts.items()},
        "deployments": deployments.references([job]),
    }


# Builders for the parts of an app's JSON that can be cached until the job's records change.
_PARTS: Final[dict[str, Callable[[Job], Json]]] = {
    "whole": lambda job: definitions.describe(job, job.current) | status(job),
    "public": lambda job: definitions.describe(job, job.current, whole=False) | status(job),
    "tasks": lambda job: {"tasks": list(tasks.describe(job, job.attempts.values()))},
    "lastTaskFailure": tasks.last_failure,
    "readiness": lambda _: {"readinessCheckResults": []},
}


class Apps:
    """The routes that read apps, with a cache of each app's encoded JSON."""

    def __init__(self) -> None:
        self._cache: dict[Job, dict[str, str]] = {}

    def invalidate(self, job: Job) -> None:
        """Drop the cached JSON of a job that has changed."""
        self._cache.pop(job, None)

    def listing(self, call: Call) -> Response:
        """List the apps that match the filters."""
        labels = selectors.parse(call.query.get("label", ""))
        name, command = (call.query.get(key, "").lower() for key in ("id", "cmd"))

        def matches(job: Job) -> bool:
            own = job.spec.task.command if command and call.may_read(job) else None
            return (
                name in f"/{job.name.lower()}"
                and command in (own.lower() if isinstance(own, str) else "")
                and all(each.matches(job.spec.labels) for each in labels)
            )

        jobs = filter(matches, call.apps())
        return _reply("apps", f"[{self.encode(call, jobs, app_embeds(call))}]")

    def show(self, call: Call, name: str) -> Response:
        """Show an app, or with `GROUP/*` all apps below a path."""
        jobs, embeds = call.select(name), app_embeds(call) | _FAILURES
        text = self.encode(call, jobs, embeds)
        return _reply("*", f"[{text}]") if name.endswith("*") else _reply("app", text)

    def encode(self, call: Call, jobs: Iterable[Job], embeds: set[str]) -> str:
        """Return the entries of a JSON array of apps, without its brackets."""
        whole = ["whole", *sorted(embeds & _PARTS.keys())]
        public = ["public", *(each for each in whole[1:] if each != "lastTaskFailure")]
        found = []
        for job in jobs:
            parts = [self._part(job, name) for name in (whole if call.may_read(job) else public)]
            if "taskStats" in embeds:
                parts.append(f'"taskStats":{encode(tasks.statistics(job, call.state.now.wall_s))}')
            found.append(f"{{{','.join(filter(None, parts))}}}")
        return ",".join(found)

    def _part(self, job: Job, name: str) -> str:
        """Return one cached part of an app, as JSON object members without the braces."""
        cached = self._cache.setdefault(job, {})
        if name not in cached:
            cached[name] = encode(_PARTS[name](job))[1:-1]
        return cached[name]


def app_embeds(call: Call, others: Iterable[str] = ()) -> set[str]:
    """Return the request's `embed` values for apps, and warn about unknown values.

    Values in `others` are skipped, because the caller handles them.
    """
    values = (each.removeprefix("group.") for each in call.values("embed").difference(others))
    given = {each.removeprefix("apps.").removeprefix("app.") for each in values}
    call.warnings += [f"embed: {shown(each)}: is not known" for each in sorted(given - _EMBEDS)]
    return given & _EMBEDS | (_FAILURES if "failures" in given else set())


def _reply(key: str, value: str) -> Response:
    return Response(status=200, body=f'{{"{key}":{value}}}'.encode())
