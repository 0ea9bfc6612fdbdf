"""Recognize the failed launches that another agent could run: no disk space, or no account.

The agent stays healthy in these cases, because other tasks may well run on it.
"""

from __future__ import annotations

import errno
import os
import re
from typing import Final

from agent.core.state.records import Exit
from agent.venvs import NO_ROOM_CODE
from mesos_py.model.project_files import VENV

_NO_ROOM: Final = "not enough free disk space or inodes"
_NO_ACCOUNT: Final = re.compile(r"user '.*' does not exist on this agent")
# dockerd, runc, the warden and the fetcher's subprocess all report their errors as text.
_CAUSES: Final = (
    _NO_ROOM,
    os.strerror(errno.ENOSPC).lower(),
    os.strerror(errno.EDQUOT).lower(),
)


def is_cause(message: str) -> bool:
    """Return whether the message of a launch that never ran blames this agent."""
    return bool(_NO_ACCOUNT.fullmatch(message)) or any(each in message.lower() for each in _CAUSES)


def explain(exit: Exit) -> Exit:
    """Mark the exit of a task whose environment did not fit on the disk."""
    if exit.code != NO_ROOM_CODE or not exit.failure.startswith(f"Set-up step {VENV!r} "):
        return exit
    return exit._replace(failure=f"cannot build the environment: {_NO_ROOM}", is_unfit=True)
