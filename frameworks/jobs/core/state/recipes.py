"""What is needed to repeat a submission, which is kept after its job has been deleted."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.model import entry_scripts
from mesos_py.security.masking import HIDDEN, masked, masked_variable


@dataclass(slots=True)
class Recipe:
    """A job's definition, without the values of its secrets, and the versions that its run got."""

    document: dict[str, Any]
    image_digest: str = ""
    python: str = ""
    packages: Sequence[str] = ()


def of_job(job: Job) -> Recipe | None:
    """Return the recipe of a submission's job, unless later versions have displaced its own."""
    run = job.runs.get(RUN)
    if run is None or run.version not in job.versions:
        return None
    return Recipe(job.versions[run.version].document, run.image_digest, run.python, run.packages)


def find(submission: Submission, job: Job | None) -> Recipe | None:
    """Return a submission's recipe. A submission that ended under release 0.5.0 stored none."""
    if submission.recipe and submission.end_s is not None:
        return Recipe(**json.loads(submission.recipe))
    return None if job is None else of_job(job)


def command_text(document: Mapping[str, Any]) -> str:
    """Return a job's command as a person would type it, without credentials."""
    # The command of a shell is a start-up script that nobody has typed.
    command = "" if document.get("terminal") else document.get("command", "")
    return masked(command if isinstance(command, str) else entry_scripts.as_shell_text(command))


def shown_grid(document: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return a job's grid without credentials, such as the values that follow `--api-key`."""
    variables = (masked_variable(name, text) for name, text in document.get("env", {}).items())
    shown = " ".join([command_text(document), *variables])
    return {
        name: [masked_variable(name, e) if f"{{{name}}}" in shown else HIDDEN for e in values]
        for name, values in document["grid"].items()
    }
