"""Flatten Marathon groups into services, and resolve dependencies on groups."""

from __future__ import annotations

import posixpath
from collections.abc import Callable
from typing import Final, NamedTuple

from frameworks.jobs.core.spec.job import MAX_NAME, MAX_PARENTS
from frameworks.jobs.marathon.convert import apps
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import (
    MAX_INT,
    Json,
    Table,
    boolean,
    list_of,
    object_,
    read_only,
    read_or_defaults,
    record,
    refused,
    text,
)

_GROUP: Final[Table] = {
    "id": (text, ""),
    "apps": (list_of(object_, MAX_INT), []),
    "groups": (list_of(object_, MAX_INT), []),
    "dependencies": (list_of(text), []),
    "enforceRole": (boolean, False),
    "pods": refused(apps.NO_PODS),
    "version": read_only,
}
_READ_GROUP: Final = record(_GROUP)


class _Scope(NamedTuple):
    """The settings that a group's members inherit. Dependencies are (declaring ID, path) pairs."""

    id: str = "/"
    dependencies: tuple[tuple[str, str], ...] = ()
    role: str | None = None

    def enter(self, own_id: str, paths: list[str]) -> _Scope:
        own = ((own_id, path) for path in paths if path)
        return _Scope(own_id, (*self.dependencies, *own), self.role)


class Tree:
    """The apps in one input file. `report_for` creates the `Report` for a named app or group."""

    def __init__(self, report_for: Callable[[str], Report]) -> None:
        self._report_for = report_for
        self._apps: list[tuple[Json, _Scope, Report]] = []
        # Maps each app or group ID to the IDs of the apps at or below it.
        self._members: dict[str, list[str]] = {}

    def add(self, raw: Json, where: str) -> None:
        """Add an app or a group. `where` is the name to use in reports if `raw` has no ID."""
        is_group = raw.keys() & {"apps", "groups", "pods"}
        (self._add_group if is_group else self._add_app)(raw, where, _Scope())

    def _add_group(self, raw: Json, where: str, scope: _Scope) -> None:
        report = self._report_for(_id_of(raw, scope) or where)
        group = read_or_defaults(_READ_GROUP, raw, report)
        scope = scope.enter(apps.absolute(scope.id, group["id"]), group["dependencies"])
        if group["enforceRole"]:
            report.warn("enforceRole", "only sets the apps' default role; enforce it with ACLs")
            scope = scope._replace(role=scope.id.split("/")[1])
        if scope.id != "/":
            self._members.setdefault(scope.id, [])
            if not group["apps"] and not group["groups"]:
                report.warn("apps", "there are none, so the group becomes no job")
        for key, add in (("apps", self._add_app), ("groups", self._add_group)):
            for position, each in enumerate(group[key]):
                add(each, f"{where}.{key}[{position}]", scope)

    def _add_app(self, raw: Json, where: str, scope: _Scope) -> None:
        app_id = _id_of(raw, scope)
        report = self._report_for(app_id or where)
        if raw.get("containers"):
            report.fail("containers", [], apps.NO_PODS)
            return
        # Set the dependencies aside. They are resolved later, once every app's ID is known.
        paths = read_or_defaults(_READ_GROUP, {"dependencies": raw.get("dependencies")}, report)
        app = apps.read_app(raw | {"id": app_id or raw.get("id"), "dependencies": None}, report)
        if scope.role:
            app.setdefault("role", scope.role)
        self._apps.append((app, scope.enter(app["id"], paths["dependencies"]), report))
        prefix = app["id"][: MAX_NAME + 1]
        while prefix != "/":
            self._members.setdefault(prefix, []).append(app["id"])
            prefix = posixpath.dirname(prefix)

    def jobs(self) -> list[tuple[Json, Report]]:
        """Convert each app to a validated job, and return the jobs with their reports."""
        converted = []
        for app, scope, report in self._apps:
            parents = {each: None for pair in scope.dependencies for each in self._resolve(*pair)}
            if len(parents) > MAX_PARENTS:
                reason = f"a job can depend on at most {MAX_PARENTS} apps"
                report.refuse("dependencies", ", ".join(parents), reason)
                parents = {}
            job = apps.job_of(app | {"dependencies": list(parents)}, report)
            apps.check_job(job, report)
            _warn_about_limits(app, job, report)
            converted.append((job, report))
        return converted

    def _resolve(self, declarer: str, path: str) -> list[str]:
        usual = apps.dependency(declarer, path)
        # Some files mean ".." relative to the declaring app, and others relative to its group. Use
        # whichever target exists.
        for each in (usual, apps.absolute(posixpath.dirname(declarer), path)):
            if each in self._members:
                # Truncate a large group. One entry above the limit is enough to fail validation.
                return self._members[each][: MAX_PARENTS + 1]
        return [usual]


def _warn_about_limits(app: Json, job: Json, report: Report) -> None:
    """Warn if `upgradeStrategy` was rounded, because a job stores counts instead of fractions."""
    surge, unavailable = job["update"]["surge"], job["update"]["unavailable"]
    if apps.strategy_of(app["instances"], surge, unavailable) != app["upgradeStrategy"]:
        limits = f"surge = {surge} and unavailable = {unavailable}"
        report.warn(
            "upgradeStrategy", f"is rounded to {limits}; review both when you scale the job"
        )


def _id_of(raw: Json, scope: _Scope) -> str | None:
    given = raw.get("id")
    return (
        apps.absolute(scope.id, str(given))
        if isinstance(given, str | int) and given != ""
        else None
    )
