"""The routes that read groups and their versions."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from frameworks.jobs.core.api import access
from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.core.spec.job import SERVICE
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.marathon.api import definitions
from frameworks.jobs.marathon.api.apps import Apps, app_embeds
from frameworks.jobs.marathon.api.calls import Call, Json, Refusal, encode
from frameworks.jobs.marathon.api.group_store import Record, Span, is_within, parents, spans_of
from mesos_py.errors import shown
from mesos_py.model.job_requests import json_response
from mesos_py.v1.jobs_pb2 import Response

MAX_LISTED_VERSIONS: Final = 50
# A version is a timestamp, so it contains a colon. The colon distinguishes a version from an app in
# a group named "versions".
VERSION_PATH: Final = re.compile(r"(?:(.+)/)?versions/([^/:]*:[^/]*)")
_EMBEDS: Final = frozenset({"group.apps", "group.groups", "group.pods"})


class Snapshot(NamedTuple):
    """The contents of a group at one time: app versions and group records, by name."""

    apps: Mapping[str, Version]
    groups: Mapping[str, Record]


class History:
    """The versions of a group: one for each time at which something in the group changed."""

    def __init__(self, call: Call, name: str) -> None:
        records, removals = call.records(name), call.store.removals()
        spans = [s for job in call.members(name) for s in spans_of(job, removals.get(job.name, 0))]
        spans += [
            Span(r.name, r.since_s, r.until_s or 0, Version(**r.version) if r.version else None)
            for r in records
            if r.is_app
        ]
        self._name, self._spans = name, spans
        self._groups = [each for each in records if not each.is_app]
        self._gaps = [
            each
            for each in spans
            if each.version is None or not access.may_view(call.caller, each.version.user)
        ]
        times = {each.since_s for each in spans if each.version}
        times.update(each.since_s for each in self._groups)
        times.update(each.until_s for each in records if each.until_s and each.closed_by)
        self._times = {timestamp(each): each for each in sorted(times or [0.0])}

    def _missing(self, time_s: float) -> str | None:
        return next((e.name for e in self._gaps if e.since_s <= time_s < e.until_s), None)

    def names(self) -> list[str]:
        """Return the group's recent versions, newest first, except those with a missing app."""
        recent = list(self._times)[-MAX_LISTED_VERSIONS:]
        return [each for each in reversed(recent) if not self._missing(self._times[each])]

    def at(self, version: str) -> Snapshot:
        """Return the group's contents in a version. Raises Refusal."""
        text = f"Group {shown(f'/{self._name}')} does not exist in version {shown(version)}"
        if (time_s := self._times.get(version)) is None:
            raise Refusal(404, text)
        if missing := self._missing(time_s):
            raise Refusal(404, f"{text}: that version of '/{missing}' is not available")
        return Snapshot(
            {
                e.name: e.version
                for e in self._spans
                if e.version and e.since_s <= time_s < e.until_s
            },
            {e.name: e for e in self._groups if e.since_s <= time_s < (e.until_s or math.inf)},
        )


def read(apps: Apps, call: Call, path: str) -> Response:
    """Show a group, its apps, its list of versions or one version."""
    (parent, _, last), embeds = path.rpartition("/"), app_embeds(call, _EMBEDS)
    if last == "apps":
        return _reply(f"[{apps.encode(call, call.members(parent), embeds)}]")
    if last == "versions":
        call.require_group(parent)
        return json_response(History(call, parent).names())
    if found := VERSION_PATH.fullmatch(path):
        return _show_version(call, found[1] or "", found[2])
    call.require_group(path)
    jobs = {job.name: job for job in call.members(path)}
    now = Snapshot({name: job.current for name, job in jobs.items()}, call.groups(path))
    changes = [(name, each.time_s) for name, each in now.apps.items()]
    changes += [(each.name, each.until_s or each.since_s) for each in call.records(path)]
    latest: dict[str, float] = defaultdict(float)
    for name, time_s in changes:
        for each in (name, *parents(name), ""):
            latest[each] = max(latest[each], time_s)
    return _tree(
        call,
        path,
        now,
        lambda group: timestamp(latest[group]),
        lambda names: apps.encode(call, (jobs[each] for each in names), embeds),
    )


def _show_version(call: Call, group: str, version: str) -> Response:
    then = History(call, group).at(version)

    def describe(name: str) -> str:
        return encode(definitions.describe(Job("", name, SERVICE), then.apps[name]))

    return _tree(call, group, then, lambda _: version, lambda names: ",".join(map(describe, names)))


def _tree(
    call: Call,
    top: str,
    contents: Snapshot,
    version_of: Callable[[str], str],
    encode_apps: Callable[[list[str]], str],
) -> Response:
    embeds = call.values("embed") or _EMBEDS
    names = set(contents.groups).union(*map(parents, (*contents.apps, *contents.groups)))
    apps, groups = _by_parent(contents.apps), _by_parent(n for n in names if is_within(n, top))

    def encode_group(name: str) -> str:
        own: Json = {"id": f"/{name}", "dependencies": [], "version": version_of(name)}
        if record := contents.groups.get(name):
            own["dependencies"] = [f"/{each}" for each in record.dependencies]
            # Omit `enforceRole` if it is false, because Marathon's Python client fails on this key.
            own |= {"enforceRole": True} if record.enforces_role else {}
        parts = [encode(own)[1:-1]]
        if "group.apps" in embeds:
            parts.append(f'"apps":[{encode_apps(apps[name])}]')
        if "group.groups" in embeds:
            parts.append(f'"groups":[{",".join(map(encode_group, groups[name]))}]')
        if "group.pods" in embeds:
            parts.append('"pods":[]')
        return f"{{{','.join(parts)}}}"

    return _reply(encode_group(top))


def _by_parent(names: Iterable[str]) -> dict[str, list[str]]:
    children = defaultdict(list)
    for name in sorted(names):
        children[name.rpartition("/")[0]].append(name)
    return children


def _reply(text: str) -> Response:
    return Response(status=200, body=text.encode())
