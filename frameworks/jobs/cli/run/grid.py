"""The option `--grid` of `mesos-py run`."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from typing import Any, Final

import click
from click.core import ParameterSource

from frameworks.jobs.cli.run.options import MAX_INSTANCES
from mesos_py.cli.env_option import require_text
from mesos_py.errors import InvalidValue

_SEPARATOR: Final = re.compile(r"(?<!\\),")


def resolved(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the job's `grid` and the number of instances. Raises InvalidValue."""
    grid: dict[str, list[str]] = {}
    for text in options["grid"]:
        name, values = _parse(text)
        if grid.setdefault(name, values) is not values:
            raise InvalidValue(
                "--grid", text, f"names {name} twice; separate its values with commas"
            )
    if not grid:
        return {}
    if click.get_current_context().get_parameter_source("instances") is ParameterSource.COMMANDLINE:
        reason = "cannot be used with --grid, which has one instance for each combination"
        raise InvalidValue("--instances", options["instances"], reason)
    if (count := math.prod(map(len, grid.values()))) > MAX_INSTANCES:
        raise InvalidValue("--grid", f"{count} combinations", f"may have at most {MAX_INSTANCES}")
    return {"grid": grid, "instances": count}


def _parse(text: str) -> tuple[str, list[str]]:
    require_text("--grid", text)
    name, equals, listed = text.partition("=")
    values = [each.strip().replace("\\,", ",") for each in _SEPARATOR.split(listed)]
    if not equals or not all(values):
        raise InvalidValue("--grid", text, "must be NAME=VALUE,VALUE,... without an empty value")
    for value in values:
        # As in [64,64],[128,128], or in 'a,b' with quotes that the shell has kept.
        is_cut = any(value.count(left) != value.count(right) for left, right in ("[]", "()", "{}"))
        if len(values) > 1 and (is_cut or (value[0] in "'\"" and value.count(value[0]) == 1)):
            reason = (
                f"would be split into values such as {value!r}; write \\, for a comma in a value"
            )
            raise InvalidValue("--grid", text, reason)
    return name.strip(), values
