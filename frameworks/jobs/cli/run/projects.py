"""What follows from the options `--project` and `--output`."""

from __future__ import annotations

import glob
import posixpath
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from mesos_py.errors import InvalidValue


def resolved(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that follow from --project and --output. Raises InvalidValue.

    The new keys are `project_root` and `venv`. The `outputs` become relative to the sandbox.
    """
    found = _of_project(options) if options["project"] else {}
    if given := options["outputs"]:
        from mesos_py.model import output_paths

        directory = found.get("chdir", options["chdir"]) or "."
        if directory.startswith(("/", "~")):
            reason = f"must be in the sandbox, but --chdir is {directory!r}"
            raise InvalidValue("--output", given[0], reason)
        top = glob.escape(directory)
        paths = [each and posixpath.normpath(posixpath.join(top, each)) for each in given]
        found["outputs"] = output_paths.parse("--output", paths)
    if defaults := options.get("project_outputs"):
        # Not every command in a project is one that writes its outputs.
        found["optional_outputs"] = set(defaults).difference(found.get("outputs", ()))
        found["outputs"] = tuple(dict.fromkeys((*defaults, *found.get("outputs", ()))))
    return found


def _of_project(options: Mapping[str, Any]) -> dict[str, Any]:
    from mesos_py.model.project_files import no_dependencies_note
    from mesos_py.uploads import projects

    here = Path.cwd()
    root, notes = projects.find_root(here), []
    venv = projects.check("--project", root, installs=not options["image"])
    found: dict[str, Any] = {"project_root": root, "venv": venv}
    if root != here:
        notes.append(f"the project is {str(root)!r}")
        if options["chdir"] is None:
            found["chdir"] = here.relative_to(root).as_posix()
    if not venv:
        in_image = "with --image, the project's packages must be in the image"
        notes.append(in_image if options["image"] else no_dependencies_note(root))
    for text in () if options.get("quiet") else notes:
        click.echo(f"mesos-py: note: {text}", err=True)
    return found
