"""The defaults for `run` and `shell` in the table `[tool.mesos-py]` of a pyproject.toml."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from frameworks.jobs.protocol import Json
from mesos_py.base.spelling import closest
from mesos_py.config import textfiles
from mesos_py.config.project_folders import enclosing_folders
from mesos_py.errors import InvalidValue

_FILE: Final = "pyproject.toml"
_TABLE: Final = "mesos-py"
# Only a file that may have the table is parsed. Other projects' runs then start sooner, and do not
# depend on a valid file.
_TABLE_START: Final = re.compile(
    rb"""(?i)\[(?:[\w ]{0,40}\.\s*["']?)?\s*mesos|mesos.?py["']?\s*(?:=\s*\{|\.[\w.]{1,80}\s*=)"""
)
# The job fields that can be defaults, each with the parameter of the option that sets it.
_PARAMETERS: Final = {
    **{key: key for key in ("project", "image", "outputs", "env", "secret_env", "role")},
    **{key: key for key in ("cpus", "mem", "disk", "gpus", "resources", "priority")},
    **{key: key for key in ("parallel", "max_failures", "preemptible", "kill_signal", "notify")},
    "mounts": "volumes",
    "kill_grace": "kill_grace_s",
    "retries": "retry",
    "timeout": "time_limit_s",
    "timeout_notice": "time_limit_notice",
}
_OF_SANDBOX: Final = ("project", "image", "outputs", "mounts")
_OF_SWEEP: Final = ("parallel", "max_failures")
# A forgotten shell must not get the days that the project's training needs, and the results of a
# shell are all its edits.
_OF_UNATTENDED: Final = (
    *_OF_SWEEP,
    "timeout",
    "timeout_notice",
    "outputs",
    "retries",
    "preemptible",
    "kill_signal",
)


def of_project(options: Mapping[str, Any], *, has_terminal: bool, is_gang: bool) -> dict[str, Any]:
    """Return the options that the current project's defaults change. Raises InvalidValue.

    The new key `project_outputs` has the outputs, which are relative to the project's folder.
    """
    if options["project"] is False or not (found := _find()):
        return {}
    path, table = found
    table = _validated(path, {"project": True} | table)
    left_out = _OF_SANDBOX * options["here"] + _OF_UNATTENDED * has_terminal + _OF_SWEEP * is_gang
    ctx, changed = click.get_current_context(), dict[str, Any]()
    for key in (each for each in table if each not in left_out):
        name, value = _PARAMETERS[key], table[key]
        if key == "outputs":
            changed["project_outputs"] = value
        elif isinstance(options[name], tuple):
            changed[name] = _merged(key, value, options[name])
        elif ctx.get_parameter_source(name) is not ParameterSource.COMMANDLINE:
            changed[name] = value
            ctx.set_parameter_source(name, ParameterSource.DEFAULT_MAP)
    if not options.get("quiet"):
        click.echo(f"mesos-py: note: using the defaults in {os.path.relpath(path)!r}", err=True)
    return changed


def _find() -> tuple[Path, Json] | None:
    """Return the file and the content of the nearest table of defaults."""
    try:
        folders = enclosing_folders(Path.cwd())
    except OSError:
        return None  # The current directory has been deleted.
    for path in (each / _FILE for each in folders):
        content = b""
        with contextlib.suppress(InvalidValue):
            content = textfiles.read_bytes(_FILE, path) if os.path.isfile(path) else b""  # noqa: PTH113
        may_have_table = _TABLE_START.search(content.replace(b"\0", b""))  # Also in UTF-16.
        if may_have_table and (table := _table_in(path, content)) is not None:
            from mesos_py.uploads.projects import find_root

            if (root := find_root(folders[0])) in path.parent.parents:
                reason = (
                    f"has [tool.{_TABLE}], but the project is {str(root)!r}; move the table there"
                )
                raise InvalidValue(_FILE, str(path), reason)
            if root == path.parent:
                return path, table
            why = f"because the project is {str(root)!r}"
            click.echo(f"mesos-py: note: ignoring the defaults in {str(path)!r}, {why}", err=True)
            return None
    return None


def _table_in(path: Path, content: bytes) -> Json | None:
    from frameworks.jobs.cli import toml_text

    try:
        parsed = toml_text.parse(toml_text.decode(content, str(path)), str(path))
    except InvalidValue as error:
        raise InvalidValue(_FILE, str(path), error.reason) from None
    for outer, tables in (("", parsed), *((f"{k}.", parsed.get(k)) for k in ("tool", "tools"))):
        for key in tables if isinstance(tables, dict) else ():
            if outer + key != f"tool.{_TABLE}" and closest(key.lower(), (_TABLE, "mesos"), 0.85):
                reason = f"has [{outer}{key}]; did you mean [tool.{_TABLE}]?"
                raise InvalidValue(_FILE, str(path), reason)
    table = parsed["tool"].get(_TABLE) if isinstance(parsed.get("tool"), dict) else None
    if not (table is None or isinstance(table, dict)):
        raise InvalidValue(_FILE, str(path), f"tool.{_TABLE} must be a table")
    return table


def _validated(path: Path, table: Json) -> Json:
    """Check the table as a job file is checked, and return the values as options have them."""
    from frameworks.jobs.core.spec import intake
    from frameworks.jobs.core.spec.job import FIELDS
    from mesos_py.config import fields

    reason = f"cannot be a default; these can: {', '.join(sorted(_PARAMETERS))}"
    try:
        fields.refuse(table, (key for key in FIELDS if key not in _PARAMETERS), reason)
        job, spec, _ = intake.read(table | {"name": "job", "type": "batch", "command": "true"})
        for key in job.keys() & {"project", "notify"}:
            fields.boolean(key, job[key])
    except InvalidValue as error:
        field = f"{os.path.relpath(path)}: tool.{_TABLE}.{error.field}"
        # The job file's own error would list fields that are not allowed here.
        is_unknown = error.field in table and "allowed" in error.reason
        raise InvalidValue(field, error.value, reason if is_unknown else error.reason) from None
    job |= {"timeout": spec.timeout_s, "kill_grace": spec.kill_grace_s}
    job |= {key: str(job[key]) for key in job.keys() & {"mem", "disk", "timeout_notice"}}
    return {key: job[key] for key in table}


def _merged(key: str, default: list[str] | Json, given: tuple[str, ...]) -> tuple[str, ...]:
    """Add the entries of a list or table, except those for which the command line has its own."""

    def name_of(entry: str) -> str:
        return (
            entry.partition(":")[2].partition(":")[0]
            if key == "mounts"
            else entry.partition("=")[0]
        )

    entries = [f"{k}={v}" for k, v in default.items()] if isinstance(default, dict) else default
    taken = set(map(name_of, given))
    return (*(each for each in entries if name_of(each) not in taken), *given)
