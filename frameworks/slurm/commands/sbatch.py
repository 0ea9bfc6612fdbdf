"""sbatch: submit a script."""

from __future__ import annotations

import os
import sys

from frameworks.jobs.client import JobClient, Listing
from frameworks.slurm.commands import submitting
from frameworks.slurm.commands.console import complain, show
from frameworks.slurm.core import environment, job_options, preview, script
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options
from frameworks.slurm.core.text import printable
from frameworks.slurm.node import host
from mesos_py.cli import process

PARSER = job_options.SBATCH
USAGE = "[OPTIONS] [SCRIPT [ARGUMENTS]]"


def _read(options: Options, operands: list[str]) -> tuple[bytes, str]:
    """Return the script and the job's default name."""
    # A script may be endless, and `script.check` needs only one byte too many to refuse it.
    enough = script.MAX_BYTES + 1
    if "wrap" in options:
        if operands:
            raise SlurmError(f"Script arguments not permitted with --wrap option: {operands[0]}")
        return os.fsencode(f"#!/bin/sh\n{options['wrap']}\n"), "wrap"
    if not operands or operands[0] in ("-", "/dev/stdin"):
        # Read the open descriptor, because opening /dev/stdin can be denied after `su` or `sudo`.
        return sys.stdin.buffer.read(enough), "stdin" if operands else "sbatch"
    name = operands[0]
    paths = [name, *(os.path.join(each, name) for each in os.get_exec_path() if "/" not in name)]
    try:
        return host.read(next(filter(os.path.exists, paths), name), enough), os.path.basename(name)
    except OSError as error:
        raise SlurmError(f"Unable to open file {name}: {error.strerror}") from None


def _wait(client: JobClient, numbers: list[int]) -> int:
    """Wait for a job or array, and return its highest exit code.

    As in Slurm, a job that does not exit normally counts as exit code 1.
    """
    from frameworks.slurm.core import jobs

    process.resume_gc()
    ended = jobs.of_listing(Listing(list(map(client.wait, numbers)), "", 0))
    if job := next((each for each in ended if each.reason == "JobLaunchFailure"), None):
        complain("sbatch", f"job {job.id}: {job.record.message}")
    return max(each.exit_status[0] or int(each.state != "COMPLETED") for each in ended)


def run(given: Options, operands: list[str]) -> int:
    """Submit a job and print its number. With `--wait`, also wait for the job to end."""
    own, (text, name) = host.own_variables(), _read(given, operands)
    script.check(text)
    if b"\n#PBS" in text and b"\n#SBATCH" not in text and "ignore-pbs" not in given:
        complain("sbatch", "#PBS lines have no effect; write them as #SBATCH lines", "warning")
    with_directives = b"" if "wrap" in given else text
    options = script.combine(with_directives, own, given)
    options["job-name"] = options.get("job-name") or name
    with submitting.prepared(options, own, "sbatch") as draft:
        draft.settings |= {f"argument{n}": each for n, each in enumerate(operands[1:])}
        draft.files[environment.SCRIPT_FILE] = text
        if operands:
            draft.details["command"] = printable(os.path.abspath(operands[0]))
        ignored = job_options.ignored(options).items()
        warnings = job_options.warnings([v for k, v in ignored if k not in job_options.UNREMARKED])
        warnings += script.ignored_directives(with_directives)
        warnings += preview.refusals(os.fsdecode(text), draft.settings, draft.allocation.size.mem)
        if "test-only" in options:
            draft.test()
        else:
            receipt = draft.submit()
            warnings += receipt.warnings
            if "parsable" in options or "quiet" not in options:
                show([f"{'' if 'parsable' in options else 'Submitted batch job '}{receipt.number}"])
        for warning in warnings:
            complain("sbatch", warning, "warning")
        waits = "wait" in options and "test-only" not in options
        return _wait(draft.client, draft.numbers) if waits else 0
