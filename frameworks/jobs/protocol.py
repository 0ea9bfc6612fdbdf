"""The paths and reply types of the jobs API."""

from __future__ import annotations

import re
from typing import Any, Final, Self

from mesos_py.errors import InvalidValue

type Json = dict[str, Any]

# The lease of an attached submission while one of its tasks waits for the client's input.
INPUT_LEASE_S: Final = 600.0
# A lease lasts this much longer than its length, so that the client need not renew a short one
# many times per second.
LEASE_SLACK_S: Final = 5.0
# The principals that can be written in NAME@OWNER.
OWNER: Final = re.compile(r"[A-Za-z0-9._@\\+-]{1,100}")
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
