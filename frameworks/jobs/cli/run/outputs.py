"""Copy the outputs of an attached run back to the client."""

from __future__ import annotations

import os
from pathlib import Path

from frameworks.jobs.cli.run.fields import Options
from frameworks.jobs.cli.run.submitting import PROGRAM, Submitted, say, unique_name
from frameworks.jobs.cli.run.tracker import Tracker
from mesos_py.base.exit_codes import Exit
from mesos_py.cli.copying import records
from mesos_py.cli.copying.copier import Copier, Origin
from mesos_py.cli.copying.operands import Source
from mesos_py.errors import MesosPyError
from mesos_py.model.sandbox_archive import OUTPUTS
from mesos_py.operator import OperatorClient
from mesos_py.security.defaults import default_master


def copy_back(master: str | None, submitted: Submitted, tasks: Tracker, options: Options) -> Exit:
    """Copy the outputs of an ended run, and return the exit code for the copy.

    A single task's outputs go where the command would have written them locally, but only if the
    task succeeded, so that a half-written file replaces no good one. Replaced files are kept as
    backups. Several instances get a new folder.
    """
    origins = {i: Origin(tasks.framework_id, e.task_id, e.agent_id) for i, e in tasks.last.items()}
    if not origins:
        return Exit.OK
    advice = f"; fetch them with `mesos-py cp {submitted.number} DEST`"
    if tasks.result is None or not tasks.has_success:
        code, text = Exit.INCOMPLETE, f"the outputs were not copied{advice}"
    else:
        with OperatorClient(master or default_master()) as client:
            code, text = _copy(client, submitted, origins, advice, options)
    if code or not options["quiet"]:
        say(text)
    return code


def _copy(
    client: OperatorClient,
    submitted: Submitted,
    origins: dict[int, Origin],
    advice: str,
    options: Options,
) -> tuple[Exit, str]:
    copier = Copier(client, PROGRAM, quiet=options["quiet"])
    copier.optional_outputs = options.get("optional_outputs", set())
    job, source = submitted.fields, Source("", OUTPUTS, "")
    is_sweep = job["instances"] > 1
    dest = Path(
        f"outputs-{unique_name(job['name'])}" if is_sweep else submitted.files.project or "."
    )
    try:
        if is_sweep:
            dest.mkdir()
            # Keep the next --project from sending these results.
            (dest / ".gitignore").write_text("*\n")
            copier.copy_each(origins, source, str(dest), is_gang="gang" in job)
            records.write(client, copier, dest, submitted.number)
        else:
            copier.copy_outputs(origins[0], job["outputs"], dest)
    except (MesosPyError, OSError) as error:
        copier.warn(str(dest), str(error))
    where = f"{os.path.relpath(dest)}/"
    if copier.finish():
        advice = "" if copier.has_all_written else advice
        return copier.code, f"the outputs in {where} are incomplete{advice}"
    if copier.unwritten:
        return Exit.OK, f"copied what was written to {where}; {copier.unwritten}"
    return Exit.OK, f"copied {', '.join(job['outputs'])} to {where}"
