"""Read the body of a request that changes a group."""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.spec.job import MAX_PARENTS, MAX_SERVICE_INSTANCES
from frameworks.jobs.marathon.api.batch import name_of
from frameworks.jobs.marathon.api.calls import Call, Json, invalid
from frameworks.jobs.marathon.api.group_store import MAX_GROUPS, parents
from frameworks.jobs.marathon.convert import apps, schema
from frameworks.jobs.marathon.convert.report import Report
from mesos_py.errors import InvalidValue, TooLarge

_FIELDS: Final[schema.Table] = {
    "id": schema.text,
    "apps": schema.list_of(schema.object_),
    "groups": schema.list_of(schema.object_),
    "dependencies": schema.list_of(schema.text, MAX_PARENTS),
    "enforceRole": schema.boolean,
    "scaleBy": schema.number(MAX_SERVICE_INSTANCES),
    "version": schema.text,
    "pods": schema.refused(apps.NO_PODS),
    **dict.fromkeys(
        ("cmd", "args", "container", "instances"),
        schema.refused("belongs in an app; list the app under apps, or send it to /v2/apps"),
    ),
}
# Preserve empty lists. An empty list removes all of a group's members, while an absent list keeps
# them.
_READ: Final = schema.record(_FIELDS, keep=["apps", "groups", "dependencies"])


def read(call: Call, raw: object) -> Json:
    """Return the fields of one group, without reading its members. Raises MesosPyError."""
    if not isinstance(raw, dict):
        raise InvalidValue("body", "...", "a group must be a JSON object")
    report = Report(ignores_unknown=True)
    given = schema.read_or_defaults(_READ, raw, report)
    if report.refusals:
        raise invalid(report.refusals, given.get("id", ""))
    call.warnings += report.warnings
    return given


def resolve(group: str, path: str) -> str:
    """Convert a Marathon ID, which may be relative to `group`, to a valid name. Raises Refusal."""
    name = apps.absolute(f"/{group}", path)[1:]
    return name and name_of(name)


class Tree:
    """The groups and apps in a request body, flattened and keyed by name.

    Dependencies are resolved to absolute IDs. The constructor raises MesosPyError.
    """

    def __init__(self, call: Call, name: str, given: Json) -> None:
        self.groups: dict[str, Json] = {}
        self.apps: dict[str, Json] = {}
        self._call = call
        self._add(name, given)
        names = {*self.groups, *self.apps, *call.groups(), *(job.name for job in call.apps())}
        self._known = {f"/{each}" for each in names.union(*map(parents, names))}
        for group, fields in self.groups.items():
            if "dependencies" in fields:
                paths = (apps.dependency(f"/{group}", e) for e in fields["dependencies"] if e)
                fields["dependencies"] = sorted(set(map(name_of, paths)))
                call.warnings += [
                    f"dependencies: '/{each}' does not exist, so '/{group}' does not wait for it"
                    for each in fields["dependencies"]
                    if f"/{each}" not in self._known
                ]
        for app, fields in self.apps.items():
            if isinstance(listed := fields.get("dependencies"), list):
                fields["dependencies"] = [self._dependency(app, each) for each in listed]

    def _add(self, name: str, given: Json) -> None:
        if "scaleBy" in given:
            reason = "applies only to the group in the path of a PUT"
            raise invalid([InvalidValue("scaleBy", given["scaleBy"], reason)], f"/{name}")
        if len(self.groups) > MAX_GROUPS:
            raise TooLarge(f"body: one request may have {MAX_GROUPS} groups", limit=MAX_GROUPS)
        self.groups[name] = given
        for raw in given.get("apps", ()):
            self.apps[self._child(name, raw.get("id"))] = raw | {"version": None}
        for raw in given.get("groups", ()):
            inner = read(self._call, raw)
            self._add(self._child(name, inner.get("id")), inner)

    def _child(self, group: str, given: object) -> str:
        name = name_of(resolve(group, given) if isinstance(given, str) else given)
        if name.rpartition("/")[0] != group:
            reason = f"is not a child of '/{group}'; use a relative ID, and nest groups"
        elif name in self.apps or name in self.groups:
            reason = "is given twice"
        else:
            return name
        raise invalid([InvalidValue("id", f"/{name}", reason)])

    def _dependency(self, app: str, path: object) -> object:
        if not isinstance(path, str) or not path:
            return path
        # Marathon resolves a relative path against the app's group, but files written for /v2/apps
        # use "../db" for a sibling app. Use the second meaning if only that target exists.
        usual, other = apps.absolute(f"/{app}/..", path), apps.dependency(f"/{app}", path)
        return other if usual not in self._known and other in self._known else usual
