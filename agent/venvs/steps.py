"""The set-up step with which a task gets its virtual environment."""

from __future__ import annotations

import os
import shlex
import sys
from dataclasses import replace
from pathlib import Path
from typing import Final

import uv

from agent import venvs
from agent.core.state.effects import ContainerSpec
from agent.os_level import temp_dirs
from agent.os_level.users import User
from mesos_py.errors import Refused
from mesos_py.model.project_files import VENV
from mesos_py.v1 import types_pb2 as pb

# With -I and -S, neither the project's modules nor the task's PYTHONPATH can affect the step.
_OPTIONS: Final = ("-I", "-S", "-X", "utf8", "-c")
_PROGRAM: Final = "import sys; sys.path.append(sys.argv.pop(1)); import agent.venvs.__main__"


def is_wanted(spec: ContainerSpec) -> bool:
    """Return whether the container is a task that asks for a virtual environment."""
    return any(isinstance(each, pb.TaskInfo) and each.venv for each in spec.holders)


def with_step(spec: ContainerSpec, work_dir: str, user: User) -> ContainerSpec:
    """Create the user's cache, and return a spec that first builds the environment.

    Raises OSError or Refused.
    """
    for path in (work_dir, str(Path(sys.executable).resolve()), str(Path(__file__).parent)):
        if not temp_dirs.can_reach(path, user):
            raise Refused(f"cannot build the environment: {user.name} has no access to {path}")
    cache = Path(work_dir, venvs.DIRECTORY, f"venvs-{user.uid}")
    cache.parent.mkdir(exist_ok=True)
    cache.parent.chmod(temp_dirs.SEARCHABLE)
    cache.mkdir(temp_dirs.PRIVATE, exist_ok=True)
    if user.switch is not None:
        os.chown(cache, user.uid, user.gid)
    argv = [sys.executable, *_OPTIONS, _PROGRAM, str(Path(__file__).parents[2])]
    argv += uv.find_uv_bin(), str(cache)
    [given] = spec.holders
    assert isinstance(given, pb.TaskInfo)
    if given.HasField("venv_versions"):
        argv += given.venv_versions.python, *given.venv_versions.packages
    if given.container.HasField("tty_info"):
        # A supervisor cannot pass on a terminal.
        words = ["sh", "-c", f'{shlex.join(argv)} && exec "$@"', "sh", spec.executable]
        return replace(spec, executable="/bin/sh", argv=words + spec.argv[1:])
    task = pb.TaskInfo()
    task.setup.add(name=VENV, command=pb.CommandInfo(shell=False, value=argv[0], arguments=argv))
    task.MergeFrom(given)
    return replace(spec, holders=[task])
