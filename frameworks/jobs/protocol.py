"""The paths and reply types of the jobs API."""

from __future__ import annotations

import re
from typing import Any, Final, Self

from mesos_py.errors import InvalidValue

type Json = dict[str, Any]

# The principals that can be written in NAME@OWNER.
OWNER: Final = re.compile(r"[A-Za-z0-9._@-]{1,100}")
_NAME: Final = re.compile(rf"[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+)*(@({OWNER.pattern})?)?")


class FieldWarning(str):
    """A warning about one field of a job, which a caller can recognize without reading the text."""

    field: str

    def __new__(cls, text: str, field: str = "") -> Self:
        warning = super().__new__(cls, text)
        warning.field = field
        return warning


def field_of(warning: str) -> str:
    """Return the field that a warning is about, or "" if the warning does not say."""
    return warning.field if isinstance(warning, FieldWarning) else ""


def job_path(name: str, action: str = "") -> str:
    """Return the route of a job or one of its actions. Raises InvalidValue."""
    if not _NAME.fullmatch(name):
        raise InvalidValue("NAME", name, "must be letters, digits, '.', '_' and '-', joined by '/'")
    return f"/jobs/{name}:{action}" if action else f"/jobs/{name}"
