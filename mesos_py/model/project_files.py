"""The files in which a Python project declares its dependencies.

The program that builds environments imports this module, so its imports must stay small.
"""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Any, Final

PYPROJECT: Final = "pyproject.toml"
LOCK: Final = "uv.lock"
REQUIREMENTS: Final = "requirements.txt"
# A task's virtual environment in its sandbox, and the name of the set-up step that creates it.
VENV: Final = ".venv"
# The folder in the environment that a task has in JUPYTER_PATH.
JUPYTER_DATA: Final = "share/mesos-py/jupyter"
# The modification time of a lock that the set-up step has rewritten, and that is thus no result.
RELOCKED_MTIME_NS: Final = 10**9
_CONDA_FILES: Final = ("environment.yml", "environment.yaml")


def dependency_file(root: Path) -> str | None:
    """Return LOCK, REQUIREMENTS, or None for a project that declares no dependencies.

    Raises ValueError with the remedy if the project's files cannot be used.
    """
    content = read_pyproject(root)
    if (root / LOCK).is_file():
        if not content:
            raise ValueError(f"has {LOCK} but no {PYPROJECT}")
        return LOCK
    if (root / REQUIREMENTS).is_file():
        return REQUIREMENTS
    if "poetry" in content.get("tool", ()):
        raise ValueError(f"uses Poetry; run `poetry export -o {REQUIREMENTS}`")
    if {"project", "dependency-groups"} & content.keys():
        remedy = f"run `uv lock`, or export your lock file as {REQUIREMENTS}"
        raise ValueError(f"has {PYPROJECT} but no {LOCK}; {remedy}")
    return None


def no_dependencies_note(root: Path) -> str:
    """Return what to tell the user about a project for which `dependency_file` returns None."""
    for name in _CONDA_FILES:
        if (root / name).is_file():
            return (
                f"the project's {name} is for conda, so nothing is installed; list the packages in "
                f"{REQUIREMENTS} or {LOCK}, or use --here to run in your active conda environment"
            )
    return f"the project has no {LOCK} or {REQUIREMENTS}, so nothing is installed"


def read_pyproject(root: Path) -> dict[str, Any]:
    """Return the content of a folder's pyproject.toml, if any. Raises ValueError."""
    try:
        content = tomllib.loads((root / PYPROJECT).read_text("utf-8-sig"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        raise ValueError(f"has an unreadable {PYPROJECT}: {error}") from None
    for key in ("project", "tool"):
        if not isinstance(content.get(key, {}), dict):
            raise ValueError(f"has a {PYPROJECT} in which {key!r} is not a table")
    return content
