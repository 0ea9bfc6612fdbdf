"""Parsing of the virtual paths that Mesos clients use for sandbox files.

A path starts with either the sandbox directory shown in `/state` or the short form
/frameworks/FRAMEWORK/executors/EXECUTOR/runs/latest.
"""

from __future__ import annotations

from typing import Final

from agent.api.http_paths import LATEST, Location
from agent.os_level import sandbox
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, NotFound

MAX_CHARS: Final = 8192


def resolve_virtual_path(path: str, work_dir: str, agent_id: str) -> Location:
    """Resolve a virtual path to a sandbox location.

    Raises NotFound if the path is not in a sandbox, and InvalidValue if it escapes from one.
    """
    if len(path) > MAX_CHARS or "\0" in path:
        raise InvalidValue(
            "path", path, f"must have at most {MAX_CHARS} characters and no null bytes"
        )
    names = _names(path)
    above = _names(work_dir)
    own = [*above, "agents", agent_id]
    if names[: len(own)] == own:
        names = names[len(own) :]
        runs: tuple[str, ...] | None = None
    else:
        # The short form only supports the latest run.
        runs = (LATEST,)
    match names:
        case ["frameworks", framework_id, "executors", executor_id, "runs", run, *rest]:
            if runs is None or run in runs:
                return _location(path, framework_id, executor_id, run, rest)
    raise NotFound("path", path, "is not in a sandbox of this agent")


def _location(
    path: str, framework_id: str, executor_id: str, run: str, rest: list[str]
) -> Location:
    try:
        for field, name in (("framework", framework_id), ("executor", executor_id), ("run", run)):
            check_id(field, sandbox.check_part(name))
    except InvalidValue, ValueError:
        raise NotFound("path", path, "is not in a sandbox of this agent") from None
    parts: list[str] = []
    for name in rest:
        if name != "..":
            parts.append(name)
        elif parts:
            # Symlinks are never followed, so ".." can be resolved lexically.
            parts.pop()
        else:
            raise InvalidValue("path", path, "leads out of the sandbox")
    return Location(framework_id, executor_id, run, tuple(parts))


def _names(path: str) -> list[str]:
    return [name for name in path.split("/") if name not in ("", ".")]


def virtual_sandbox_path(framework_id: str, executor_id: str) -> str:
    """Return the short virtual path of an executor's latest sandbox."""
    return f"/frameworks/{framework_id}/executors/{executor_id}/runs/{LATEST}"
