"""A submission's `grid`, which gives each index one combination of parameter values."""

from __future__ import annotations

import json
import math
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any, Final

from mesos_py.base.spelling import did_you_mean
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.model import entry_scripts
from mesos_py.model.run_records import TABLE_COLUMNS

type Grid = Mapping[str, Sequence[str]]

MAX_PARAMETERS: Final = 16
MAX_VALUES: Final = 10_000
# Listings repeat the values of every index.
MAX_INDEX_CHARS: Final = 1000
MAX_CHARS: Final = 64_000
MAX_PLACEHOLDERS: Final = 100

_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,63}")
# `${NAME}` belongs to the shell.
_PLACEHOLDER: Final = re.compile(rf"(?<!\$)\{{({_NAME.pattern})\}}")
# Templates have braces of their own.
_MAY_HAVE_BRACES: Final = ("command", "env", "grid", "templates")


def parse_grid(job: Mapping[str, Any]) -> dict[str, tuple[str, ...]]:
    """Read the `grid` of a job whose `command` and `env` are valid. Raises InvalidValue."""
    if "grid" not in job:
        return {}
    given = fields.table("grid", job["grid"])
    if not 1 <= len(given) <= MAX_PARAMETERS:
        raise InvalidValue("grid", len(given), f"must have 1 to {MAX_PARAMETERS} parameters")
    grid = {_name(name): _values(f"grid.{name}", values) for name, values in given.items()}
    if (chars := sum(max(map(len, values)) for values in grid.values())) > MAX_INDEX_CHARS:
        reason = f"the values of one index may have {MAX_INDEX_CHARS:,} characters"
        raise InvalidValue("grid", f"{chars} characters", reason)
    if (chars := sum(sum(map(len, values)) for values in grid.values())) > MAX_CHARS:
        raise InvalidValue("grid", f"{chars} characters", f"may have {MAX_CHARS:,} in all")
    _check_placeholders(job, grid)
    return grid


def _name(name: str) -> str:
    if not _NAME.fullmatch(name):
        reason = "a name must be 1 to 64 letters, digits, '_', '.' and '-', and start with a letter"
        raise InvalidValue("grid", name, reason)
    if name in TABLE_COLUMNS:
        raise InvalidValue("grid", name, "is a column in the table of results; choose another name")
    return name


def _values(where: str, given: object) -> tuple[str, ...]:
    if not (values := fields.items(where, given, MAX_VALUES, fields.text)):
        raise InvalidValue(where, given, "needs a value")
    return values


def _check_placeholders(job: Mapping[str, Any], grid: Grid) -> None:
    command = job.get("command", ())
    words = [command] if isinstance(command, str) else list(command)
    used = [name for text in (*words, *job.get("env", {}).values()) for name in _names_in(text)]
    for name in (each for each in grid if each not in used):
        reason = f"is not used; write {{{name}}} in the command or in a variable"
        raise InvalidValue("grid", name, reason + did_you_mean(name, set(used) - grid.keys()))
    if sum(name in grid for name in used) > MAX_PLACEHOLDERS:
        raise InvalidValue("grid", len(used), f"may be used in at most {MAX_PLACEHOLDERS} places")
    for key in job.keys() - _MAY_HAVE_BRACES:
        if found := grid.keys() & _names_in(json.dumps(job[key])):
            reason = "parameters work only in the command and in variables"
            raise InvalidValue(key, f"{{{min(found)}}}", reason)
    # No quoting is right everywhere in a script, because a placeholder may be inside quotes.
    for name in grid.keys() & _names_in(entry_scripts.script_of(command)):
        for value in (each for each in grid[name] if shlex.quote(each) != each):
            reason = "a shell would change this value; give the command as separate arguments"
            raise InvalidValue(f"grid.{name}", value, f"{reason}, or pass it in a variable")


def _names_in(text: str) -> list[str]:
    return _PLACEHOLDER.findall(text)


def unknown_placeholders(job: Mapping[str, Any]) -> list[str]:
    """Return the arguments, such as `--seed={sed}`, that name no parameter of the grid."""
    words = job.get("command", ()) if "grid" in job else ()
    return [
        word
        for word in (words.split() if isinstance(words, str) else words)
        if (found := _PLACEHOLDER.fullmatch(word.rpartition("=")[2]))
        and found[1] not in job["grid"]
    ]


def size_of(grid: Grid) -> int:
    """Return the number of combinations."""
    return math.prod(map(len, grid.values()))


def parameters_of(grid: Grid, index: int) -> dict[str, str]:
    """Return the values of an index. As in nested loops, the last parameter changes fastest."""
    found = {}
    for name in reversed(list(grid)):
        index, position = divmod(index, len(grid[name]))
        found[name] = grid[name][position]
    return {name: found[name] for name in grid}


def fill(text: str, parameters: Mapping[str, str]) -> str:
    """Replace each `{NAME}` that is a parameter with its value, and leave other braces alone."""
    return _PLACEHOLDER.sub(lambda found: parameters.get(found[1], found[0]), text)
