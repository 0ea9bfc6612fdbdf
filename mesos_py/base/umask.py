"""Pass a submitter's strict umask on to its tasks, in a variable that the agent applies."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final

VARIABLE: Final = "MESOS_PY_UMASK"
# The umask of a task without the variable.
USUAL: Final = 0o022


def current() -> int:
    """Return this process's umask."""
    # The umask can only be read by setting it. A strict one keeps other threads' files private.
    os.umask(found := os.umask(0o077))
    return found


def variables() -> dict[str, str]:
    """Return the variables that keep a task's files as private as this process's files."""
    mask = _restricted(current())
    return {} if mask == USUAL else {VARIABLE: f"{mask:03o}"}


def of_task(environment: Mapping[str, str]) -> int:
    """Return the umask for a task with these variables. Raises ValueError."""
    text = environment.get(VARIABLE, "0")
    if not text or text.strip("01234567"):
        raise ValueError(f"{VARIABLE} must be an octal number such as 077")
    return _restricted(int(text, 8))


def _restricted(mask: int) -> int:
    # A task's variables also reach helpers that run as root. So the variable can only take
    # permissions from the group and from others.
    return mask & 0o077 | USUAL
