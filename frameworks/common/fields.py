"""Validators for the fields of job files. Each raises InvalidValue naming the field `where`."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, TypeVar

from mesos_py.base.spelling import did_you_mean
from mesos_py.builders.containers import volume
from mesos_py.config.types import duration_s, duration_text, resource_size
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.scalars import NAME, to_milli

T = TypeVar("T")

_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_OWN_VARIABLES: Final = ("MESOS_PY_INSTANCE", "MESOS_PY_INSTANCES", "MESOS_PY_ATTEMPT")
AMOUNTS: Final = {"cpus": 1, "mem": 128, "disk": 0, "gpus": 0}
_MAX_WORDS: Final = 64 * 1024
_MAX_DURATION_S: Final = 3650 * 86400.0


def command(where: str, value: object) -> str | tuple[str, ...]:
    """Validate a shell command, or a program and its arguments."""
    if value is None:
        raise InvalidValue(where, None, "is required")
    if not isinstance(value, str | list):
        raise InvalidValue(where, value, "must be a string or a list of strings")
    words = text(where, value) if isinstance(value, str) else items(where, value, _MAX_WORDS, text)
    if not words or not (words if isinstance(words, str) else words[0]).strip():
        raise InvalidValue(where, value, "must not be empty")
    return words


def resources(job: Mapping[str, Any]) -> Resources:
    """Read the scalar resources of each task from a job's table."""
    scalars = {}
    for key, default in AMOUNTS.items():
        value = job.get(key, default)
        if key in ("mem", "disk"):
            value = resource_size.read_field(key, value)
        if value != 0 or isinstance(value, bool):
            scalars[key] = to_milli(key, value)
    for key, value in table("resources", job.get("resources", {})).items():
        if not NAME.fullmatch(key) or key in (*AMOUNTS, "ports"):
            raise InvalidValue("resources", key, "is not a valid name for a custom resource")
        scalars[key] = to_milli(f"resources.{key}", value)
    if not scalars:
        raise InvalidValue("cpus", 0, "at least one resource must be positive")
    if len(scalars) > 16:
        raise InvalidValue("resources", len(scalars), "a task may need at most 16 resources")
    return Resources(scalars)


def variables(where: str, value: object) -> dict[str, str]:
    """Validate a table of environment variables."""
    env = texts(where, value)
    for key in env:
        if not _VARIABLE.fullmatch(key):
            raise InvalidValue(where, key, "is not a valid variable name")
        if key in _OWN_VARIABLES:
            raise InvalidValue(where, key, "is set by the scheduler")
    return env


def integer(where: str, value: object, low: int, high: int) -> int:
    """Validate an integer within inclusive bounds."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if type(value) is not int or not low <= value <= high:
        raise InvalidValue(where, value, f"must be an integer from {low} to {high}")
    return value


def text(where: str, value: object) -> str:
    """Validate a string that can be passed to a process."""
    if not isinstance(value, str):
        raise InvalidValue(where, value, "must be a string")
    if "\0" in value:
        raise InvalidValue(where, value, "must not contain a NUL character")
    if not value.isascii() and value != value.encode(errors="replace").decode():
        raise InvalidValue(where, value, "must be UTF-8")
    return value


def is_name(value: object) -> bool:
    """Return whether `name` accepts a value."""
    return type(value) is str and value.strip() == value != "" and not _CONTROL.search(value)


def name(where: str, value: object) -> str:
    """Validate a non-empty line of text."""
    given = text(where, value)
    if not is_name(given):
        reason = "must not be empty, start or end with a space, or contain control characters"
        raise InvalidValue(where, value, reason)
    return given


def mount(where: str, value: object) -> str:
    """Validate a mount of the form `SOURCE:TARGET[:ro]`."""
    given = name(where, value)
    try:
        volume(given)
    except InvalidValue as error:
        raise InvalidValue(where, value, error.reason) from None
    return given


def texts(where: str, value: object) -> dict[str, str]:
    """Validate a table of strings."""
    return {name(where, k): text(f"{where}.{k}", v) for k, v in table(where, value).items()}


def items(where: str, value: object, limit: int, item: Callable[[str, object], T]) -> tuple[T, ...]:
    """Validate a list, and each entry with `item`."""
    if not isinstance(value, list):
        raise InvalidValue(where, value, "must be a list")
    if len(value) > limit:
        raise InvalidValue(where, f"{len(value)} entries", f"must have at most {limit}")
    return tuple(item(f"{where}[{index}]", each) for index, each in enumerate(value))


def table(
    where: str, value: object, keys: tuple[str, ...] | None = None, prefix: str | None = None
) -> dict[str, Any]:
    """Validate a table and, if `keys` is given, refuse other keys."""
    if not isinstance(value, dict):
        example = f", such as {{ {keys[0]} = ... }}" if keys and prefix is None else ""
        raise InvalidValue(where, value, f"must be a table of keys and values{example}")
    for key in value if keys is not None else ():
        if keys is not None and key not in keys:
            hint = did_you_mean(key.lower(), keys, cutoff=0.7) or f"; allowed: {', '.join(keys)}"
            path = f"{where}.{key}" if prefix is None else f"{prefix}{key}"
            raise InvalidValue(path, value[key], f"is not a known field{hint}")
    return value


def boolean(where: str, value: object) -> bool:
    """Validate a boolean."""
    if not isinstance(value, bool):
        raise InvalidValue(where, value, "must be true or false")
    return value


def choice(where: str, value: object, *allowed: str) -> str:
    """Validate one of several strings."""
    if not isinstance(value, str) or value not in allowed:
        raise InvalidValue(where, value, f"must be one of {', '.join(allowed)}")
    return value


def duration(where: str, value: object, min_s: float = 0.0) -> float:
    """Validate a duration and return it in seconds."""
    seconds = float(duration_s.read_field(where, value))
    if not min_s <= seconds <= _MAX_DURATION_S:
        raise InvalidValue(where, value, f"must be from {duration_text(min_s)} to 10 years")
    return seconds


def refuse(given: Mapping[str, Any], keys: Iterable[str], reason: str, prefix: str = "") -> None:
    """Raise InvalidValue if a table has any of `keys`."""
    for key in keys:
        if key in given:
            raise InvalidValue(prefix + key, given[key], reason)
