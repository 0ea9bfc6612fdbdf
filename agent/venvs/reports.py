"""Read the versions that a task's set-up step has installed.

The task's user can write to the report, so this module follows no links and trusts no content.
"""

from __future__ import annotations

import os
import re
from typing import Final

from agent import venvs
from agent.os_level import sandbox
from mesos_py.model.project_files import VENV
from mesos_py.v1.types_pb2 import VenvVersions

# Enough for 2,000 packages. The list is part of every status update of the task.
MAX_BYTES: Final = 64 * 1024
_REPORT: Final = re.compile(rb"\d+\.\d+[!-~]*\n(?:\w[ -~]*\n)*")


def read(work_dir: str, parts: tuple[str, ...]) -> VenvVersions | None:
    """Return the report in the sandbox `parts`, or None unless there is a valid one."""
    try:
        with (
            sandbox.open_root(work_dir) as root,
            sandbox.closing(sandbox.open_directory(root, parts)) as folder,
            sandbox.closing(sandbox.open_file(folder, [VENV, venvs.REPORT])) as file,
        ):
            content = os.read(file, MAX_BYTES + 1)
    except OSError:
        return None
    if len(content) > MAX_BYTES or not _REPORT.fullmatch(content):
        return None
    python, *packages = content.decode().splitlines()
    return VenvVersions(python=python, packages=packages)
