"""The paths at which a task gets files and volumes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from mesos_py.config import fields
from mesos_py.errors import InvalidValue


def task_path(where: str, value: object, job: Mapping[str, Any]) -> str:
    """Validate a path in the sandbox, or an absolute path if the job has an image."""
    path = fields.name(where, value)
    parts = set(path.split("/"))
    if ".." in parts or parts <= {"", "."} or len(path.encode()) > 255:
        raise InvalidValue(where, path, "must name a file in at most 255 bytes, without '..'")
    if path.startswith("/") and "image" not in job:
        raise InvalidValue(where, path, "must be relative to the sandbox")
    return path
