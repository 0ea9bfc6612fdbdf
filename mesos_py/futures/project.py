"""The `project` argument of a `ClusterExecutor`."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NamedTuple

from mesos_py.errors import InvalidValue
from mesos_py.futures.wire import DIRECTORY_VARIABLE
from mesos_py.model.project_files import no_dependencies_note
from mesos_py.telemetry import logs

log = logs.get("futures")


class Project(NamedTuple):
    """The folder to send, whether workers get a virtual environment, and their extra variables."""

    root: Path | None
    venv: bool
    env: dict[str, str]


def project_of(given: object, python: object, image: str | None) -> Project:
    """Find and check the project. Raises InvalidValue."""
    if given is None or given is False:
        return Project(None, False, {})
    if not (given and isinstance(given, bool | str | os.PathLike)):
        raise InvalidValue("project", given, "must be True, or the path of a folder")
    from mesos_py.uploads import projects

    here = Path.cwd()
    root = projects.find_root(here) if isinstance(given, bool) else Path(given).resolve()
    venv = projects.check("project", root, installs=not (python or image))
    if not venv:
        why = (
            "python= or image= chooses the environment"
            if python or image
            else no_dependencies_note(root)
        )
        log.warning("workers get only the project's files", why=why)
    env = {"UV_PYTHON": f"{sys.version_info.major}.{sys.version_info.minor}"} if venv else {}
    env[DIRECTORY_VARIABLE] = here.relative_to(root).as_posix() if root in here.parents else "."
    # Import modules from the uploaded project, so that paths relative to `__file__` work.
    folders = [Path(each).resolve() for each in sys.path if not each.startswith(sys.prefix)]
    inside = [each.relative_to(root).as_posix() for each in folders if root in each.parents]
    if inside and not image:
        env["PYTHONPATH"] = ":".join(inside)
    return Project(root, venv, env)
