"""The shell scripts that the client sends to a task, so that the task needs no mesos-py."""

from __future__ import annotations

from importlib import resources


def script(name: str) -> str:
    """Return a script of this package without its comments and indentation."""
    lines = map(str.strip, resources.files(__package__).joinpath(name).read_text().splitlines())
    return "".join(f"{line}\n" for line in lines if line and not line.startswith("#"))
