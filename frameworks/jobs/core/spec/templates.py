"""The `templates` of a job."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache, partial
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from frameworks.jobs.core.spec.network import ports_of
from frameworks.jobs.core.spec.paths import task_path
from frameworks.jobs.core.spec.volume import parse_volumes
from mesos_py.base.spelling import did_you_mean
from mesos_py.config import fields
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model.task_output import is_reserved_name
from mesos_py.model.templates import MAX_TEMPLATES, MAX_TEXT_BYTES, NONE, RESTART, parse_on_change

if TYPE_CHECKING:
    from mesos_py.model.template_language import References

MAX_JOBS: Final = 100
_FIELDS: Final = ("text", "source", "path", "env", "on_change", "sidecar")


class Template(NamedTuple):
    """A template whose output goes to the file `path` or the environment variable `variable`."""

    text: str
    path: str
    variable: str
    on_change: str
    sidecar: str

    @property
    def name(self) -> str:
        """The template's name in errors and warnings."""
        return self.path or self.variable

    @property
    def is_fixed(self) -> bool:
        """Whether the template is rendered only at launch, and never updated for a running task."""
        return bool(self.variable) and self.on_change == NONE

    @property
    def fixed_part(self) -> Template:
        """The part of the template that only a restart can change."""
        if self.on_change in (RESTART, NONE):
            return self
        # A leading "#!" decides the file's mode, which is set at the launch.
        return self._replace(text="#!" * self.text.startswith("#!"))


def parse_templates(job: Mapping[str, Any], variables: Collection[str]) -> tuple[Template, ...]:
    """Parse a job's `templates`. `variables` names the environment variables already in use."""
    listed = fields.array("templates", job.get("templates", []), MAX_TEMPLATES)
    size = sum(len(str(each.get("text", ""))) for each in listed if isinstance(each, dict))
    if size > MAX_TEXT_BYTES:
        raise InvalidValue(
            "templates", f"{size} bytes", f"may have at most {MAX_TEXT_BYTES} in all"
        )
    found = fields.items("templates", listed, MAX_TEMPLATES, partial(_template, job))
    paths = map(posixpath.normpath, fields.texts("secret_files", job.get("secret_files", {})))
    taken = {"env": set(variables), "path": set(paths)}
    for position, each in enumerate(found):
        key = "path" if each.path else "env"
        if each.name in taken[key]:
            raise InvalidValue(
                f"templates[{position}].{key}", each.name, "is already set by this job"
            )
        taken[key].add(each.name)
    return found


def analyze(job: Mapping[str, Any], templates: Sequence[Template]) -> list[References]:
    """Return what each of a job's templates refers to. Raises InvalidValue with the line number.

    Parsing is slow, so stored jobs keep the result in `Version.template_jobs` instead.
    """
    found = []
    for position, each in enumerate(templates):
        found.append(_references(f"templates[{position}]", each.name, each.text))
        _check_keys(job, f"templates[{position}]", each.name, found[-1])
    if (count := len({name for each in found for name in each.jobs})) > MAX_JOBS:
        raise InvalidValue("templates", f"{count} jobs", f"may name at most {MAX_JOBS}")
    return found


def _template(job: Mapping[str, Any], where: str, value: object) -> Template:
    given = fields.table(where, value, _FIELDS)
    fields.refuse(
        given, ["source"], "is read by `job apply`; send its content as text", f"{where}."
    )
    if "text" not in given:
        raise InvalidValue(f"{where}.text", None, "is required, unless source names a local file")
    if ("path" in given) == ("env" in given):
        raise InvalidValue(
            f"{where}.path", given.get("path"), "give either a path, or a variable as env"
        )
    path = variable = ""
    if "path" in given:
        path = _file_path(job, f"{where}.path", given["path"])
    else:
        variable = fields.name(f"{where}.env", given["env"])
    text = fields.text(f"{where}.text", given["text"])
    on_change = _on_change(f"{where}.on_change", given, is_batch=job.get("type") == "batch")
    if on_change in (RESTART, NONE):
        fields.refuse(given, ["sidecar"], "applies only if on_change is a signal", f"{where}.")
    sidecar = given.get("sidecar", "")
    if "sidecar" in given and all(each["name"] != sidecar for each in job.get("sidecars", ())):
        raise InvalidValue(f"{where}.sidecar", sidecar, "is not the name of one of the sidecars")
    return Template(text, path, variable, on_change, sidecar)


def _check_keys(job: Mapping[str, Any], where: str, name: str, named: References) -> None:
    known = {
        "ports": [each.name for each in ports_of(job)],
        "secrets": [*job.get("secret_env", ()), *job.get("secret_files", ())],
    }
    for table, key, line in named.keys:
        if table in known and key not in known[table]:
            hint = did_you_mean(key, known[table])
            raise InvalidValue(where, name, f"line {line}: the job's {table} lack {key!r}{hint}")


def _file_path(job: Mapping[str, Any], where: str, value: object) -> str:
    path = PurePosixPath(task_path(where, value, job))
    if is_reserved_name(path.parts[0]):
        raise InvalidValue(where, value, "is reserved for the agent")
    if "image" not in job and any(
        v.path and path.is_relative_to(v.path) for v in parse_volumes(job)
    ):
        reason = "can be inside the volume only with an image; copy it there in a set-up step"
        raise InvalidValue(where, value, reason)
    return str(path)


def _on_change(where: str, given: Mapping[str, Any], *, is_batch: bool) -> str:
    action = parse_on_change(where, given.get("on_change", NONE if is_batch else RESTART))
    if is_batch and action == RESTART:
        raise InvalidValue(
            where, action, "does not apply to a batch job, which would lose its work"
        )
    if "env" in given and action not in (RESTART, NONE):
        raise InvalidValue(
            where, action, "a signal cannot change a variable; render a file instead"
        )
    return action


@lru_cache(maxsize=MAX_TEMPLATES)
def _references(where: str, name: str, text: str) -> References:
    # Import Jinja lazily, so that commands without templates start faster.
    from jinja2 import TemplateSyntaxError

    from mesos_py.model.template_language import references_of

    try:
        return references_of(text)
    except TemplateSyntaxError as error:
        reason = f"line {error.lineno}: {shortened(str(error.message), 300)}"
        raise InvalidValue(where, name, reason) from None
