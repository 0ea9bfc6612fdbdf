"""Find the srun calls of a batch script that will be refused, before the job waits in the queue."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator

from frameworks.slurm.core import environment, job_options, step_options
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.script import without_here_documents
from frameworks.slurm.core.steps import Step

_CALL = re.compile(
    r"""(?:[^#"']*?[;&|({])?\s*(?:(?:if|then|else|do|time|exec|\w+=\S*)\s+)*srun\s"""
)
# These options name the job's hosts or another job, which are unknown at submission.
_UNKNOWABLE = ("nodelist", "exclude", "jobid")


def refusals(script: str, settings: Variables, mem: float) -> Iterator[str]:
    """Yield a warning for each line with an srun call that cannot run in the job of `settings`."""
    hosts = [str(node) for node in range(int(settings["SLURM_JOB_NUM_NODES"]))]
    task = {"MESOS_PY_SUBMISSION": "0", "MESOS_PY_INSTANCE": "0"}
    job = environment.of_job(settings, task, hosts) | {"SLURM_JOB_ID": "ID", "mem": f"{mem:.0f}"}
    number, script = 1, without_here_documents(script)
    for line in re.split(r"(?<!\\)\n", script):
        if "srun" in line and (call := _CALL.match(line[:1000])):
            try:
                _check(line[call.end() :].replace("\\\n", ""), job)
            except SlurmError as error:
                reason = str(error).replace(" for job ID", "")
                yield f"srun on line {number} of the script will be refused: {reason}"
        number += line.count("\n") + 1


def _check(text: str, job: Variables) -> None:
    tokens: list[str] = []
    lexer = shlex.shlex(text, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    try:
        tokens.extend(lexer)
    except ValueError:
        tokens.append("$")  # The quoted text continues on the next line.
    options, argv = job_options.SRUN.parse(
        "$" if re.match(r"-(-[^=]*)?\$", w) else w for w in tokens
    )
    known = {k: v for k, v in options.items() if k not in _UNKNOWABLE and not set(v) & set("$`")}
    if argv:
        step_options.check(known, argv)
        if known == options and "$" not in argv[0]:
            Step(options, job)
