"""Validators for the fields that job files share, built on `mesos_py.config.fields`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from mesos_py.builders.containers import volume
from mesos_py.config import fields
from mesos_py.config.types import duration_s, duration_text, resource_size
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.gpus import GpuRequest, parse_gpus
from mesos_py.resources.scalars import NAME, to_milli

_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_OWN_VARIABLES: Final = ("MESOS_PY_INSTANCE", "MESOS_PY_INSTANCES", "MESOS_PY_ATTEMPT")
# The meaning of an absent amount in a stored definition. A scheduler writes a default that follows
# the cluster into a new definition, so changing these values would restart running jobs.
AMOUNTS: Final = {"cpus": 1, "mem": 128, "disk": 0, "gpus": 0}
_MAX_WORDS: Final = 64 * 1024
_MAX_DURATION_S: Final = 3650 * 86400.0


def command(where: str, value: object) -> str | tuple[str, ...]:
    """Validate a shell command, or a program and its arguments."""
    if value is None:
        raise InvalidValue(where, None, "is required")
    if not isinstance(value, str | list):
        raise InvalidValue(where, value, "must be a string or a list of strings")
    words: str | tuple[str, ...]
    if isinstance(value, str):
        words = fields.text(where, value)
    else:
        words = fields.items(where, value, _MAX_WORDS, fields.text)
    if not words or not (words if isinstance(words, str) else words[0]).strip():
        raise InvalidValue(where, value, "must not be empty")
    return words


def resources(job: Mapping[str, Any]) -> Resources:
    """Parse the per-task scalar resources, such as CPUs and memory, from a job definition."""
    scalars: dict[str, int] = {}
    for key, default in AMOUNTS.items():
        value = job.get(key, default)
        if key in ("mem", "disk"):
            value = resource_size.read_field(key, value)
        if key == "gpus" and isinstance(value, str):
            request = parse_gpus(key, value)
            scalars |= {request.resource: to_milli(key, request.number)} if request.number else {}
        elif value != 0 or isinstance(value, bool):
            scalars[key] = to_milli(key, value)
    for key, value in fields.table("resources", job.get("resources", {})).items():
        if key in AMOUNTS or key in scalars:
            reason = f"is not a custom resource; write {key} outside resources, above any [table]"
            raise InvalidValue("resources", key, reason)
        if not NAME.fullmatch(key) or key == "ports":
            raise InvalidValue("resources", key, "is not a valid name for a custom resource")
        scalars[key] = to_milli(f"resources.{key}", value)
    if not scalars:
        raise InvalidValue("cpus", 0, "at least one resource must be positive")
    if len(scalars) > 16:
        raise InvalidValue("resources", len(scalars), "a task may need at most 16 resources")
    return Resources(scalars)


def gpu_request(job: Mapping[str, Any]) -> GpuRequest:
    """Return the `gpus` of a job that `resources` has accepted."""
    given = job.get("gpus", 0)
    return parse_gpus("gpus", given) if isinstance(given, str) else GpuRequest(given)


def variables(where: str, value: object) -> dict[str, str]:
    """Validate a table of environment variables."""
    env = fields.texts(where, value)
    for key in env:
        if not _VARIABLE.fullmatch(key):
            raise InvalidValue(where, key, "is not a valid variable name")
        if key in _OWN_VARIABLES:
            raise InvalidValue(where, key, "is set by the scheduler")
    return env


def mount(where: str, value: object) -> str:
    """Validate a mount of the form `SOURCE:TARGET[:ro]`."""
    given = fields.name(where, value)
    try:
        volume(given)
    except InvalidValue as error:
        raise InvalidValue(where, value, error.reason) from None
    return given


def duration(where: str, value: object, min_s: float = 0.0) -> float:
    """Validate a duration and return it in seconds."""
    seconds = float(duration_s.read_field(where, value))
    if not min_s <= seconds <= _MAX_DURATION_S:
        raise InvalidValue(where, value, f"must be from {duration_text(min_s)} to 10 years")
    return seconds
