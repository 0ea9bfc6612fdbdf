"""The paths and reply type of the jobs API, for the client and the commands."""

from __future__ import annotations

import re
from typing import Any, Final, TypeAlias

from mesos_py.errors import InvalidValue

Json: TypeAlias = dict[str, Any]

_NAME: Final = re.compile(r"[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+)*")


def job_path(name: str, action: str = "") -> str:
    """Return the route of a job or one of its actions. Raises InvalidValue."""
    if not _NAME.fullmatch(name):
        raise InvalidValue("NAME", name, "must be letters, digits, '.', '_' and '-', joined by '/'")
    return f"/jobs/{name}:{action}" if action else f"/jobs/{name}"
