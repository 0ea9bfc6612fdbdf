"""Copy the outputs of an attached run back to the client."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli.copying.copier import Copier, Origin
from mesos_py.cli.copying.operands import Source
from mesos_py.errors import MesosPyError
from mesos_py.model.sandbox_archive import OUTPUTS
from mesos_py.operator import OperatorClient

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Job
    from mesos_py.cli.running.runner import Settings


def copy_back(job: Job, settings: Settings, framework_id: str) -> Exit:
    """Copy the outputs of an ended run, and return the exit code for the copy.

    A single task's outputs go where the command would have written them locally, but only if the
    task succeeded, so that a half-written file replaces no good one. Several instances get a new
    folder.
    """
    origins = {e.index: Origin(framework_id, e.task_id, e.agent_id) for e in job.instances if e.ran}
    if not origins:
        return Exit.OK
    name = job.spec.ids if job.spec.instances > 1 else origins[0].task_id
    advice = f"; fetch them with `mesos-py cp {name} DEST`"
    if job.live or all(each.code for each in job.instances):
        code, text = Exit.INCOMPLETE, f"the outputs were not copied{advice}"
    else:
        code, text = _copy(job, settings, origins, advice)
    if code or not settings.quiet:
        click.echo(f"{settings.program}: {text}", err=True)
    return code


def _copy(
    job: Job, settings: Settings, origins: dict[int, Origin], advice: str
) -> tuple[Exit, str]:
    spec, source = job.spec, Source("", OUTPUTS, "")
    dest = Path(f"outputs-{spec.ids}" if spec.instances > 1 else settings.files.project or ".")
    with OperatorClient(settings.master) as client:
        copier = Copier(client, settings.program, quiet=settings.quiet)
        try:
            if spec.instances == 1:
                copier.copy(origins[0], source, str(dest), only=spec.outputs)
            else:
                dest.mkdir()
                # Keep the next --project from sending these results.
                (dest / ".gitignore").write_text("*\n")
                copier.copy_each(origins, source, str(dest), is_gang=spec.is_gang)
        except (MesosPyError, OSError) as error:
            copier.warn(str(dest), str(error))
    where = f"{os.path.relpath(dest)}/"
    if copier.finish():
        advice = "" if copier.has_all_written else advice
        return copier.code, f"the outputs in {where} are incomplete{advice}"
    return Exit.OK, f"copied {', '.join(spec.outputs)} to {where}"
