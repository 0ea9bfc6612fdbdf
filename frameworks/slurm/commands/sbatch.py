"""sbatch: submit a script."""

from __future__ import annotations

import os
import sys

from frameworks.jobs.client import Dependency, JobClient, Listing
from frameworks.slurm.commands import cluster, packing
from frameworks.slurm.commands.console import complain, show
from frameworks.slurm.core import batch, environment, job_ids, script
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host
from mesos_py.cli import process

PARSER = script.PARSER
USAGE = "[OPTIONS] [SCRIPT [ARGUMENTS]]"


def _read(options: Options, operands: list[str]) -> tuple[bytes, str]:
    """Return the script and the job's default name."""
    if "wrap" in options:
        if operands:
            raise SlurmError(f"Script arguments not permitted with --wrap option: {operands[0]}")
        return os.fsencode(f"#!/bin/sh\n{options['wrap']}\n"), "wrap"
    if not operands or operands[0] in ("-", "/dev/stdin"):
        # Read the open descriptor, because opening /dev/stdin can be denied after `su` or `sudo`.
        return sys.stdin.buffer.read(), "stdin" if operands else "sbatch"
    name = operands[0]
    paths = [name, *(os.path.join(each, name) for each in os.get_exec_path() if "/" not in name)]
    try:
        return host.read(next(filter(os.path.exists, paths), name)), os.path.basename(name)
    except OSError as error:
        raise SlurmError(f"Unable to open file {name}: {error.strerror}") from None


def _dependencies(client: JobClient, options: Options) -> list[Dependency]:
    wanted = [
        (how, job) for how, text in batch.dependencies(options) for job in job_ids.parse(text)
    ]
    if not wanted:
        return []
    known = client.submissions({job.number for _, job in wanted}, records=False).submissions
    after = []
    for outcome, job in wanted:
        if (found := job_ids.resolve(job, known)) is None:
            raise SlurmError(f"Job dependency problem: there is no job {job.text}")
        parent, indices = found
        parts = [None] if len(indices) == parent.count else indices
        after += [Dependency(parent.number, outcome, index) for index in parts]
    return after


def _wait(client: JobClient, number: int) -> int:
    """Wait for a job or array, and return its highest exit code.

    As in Slurm, a job that does not exit normally counts as exit code 1.
    """
    from frameworks.slurm.core import jobs

    process.resume_gc()
    ended = jobs.of_listing(Listing([client.wait(number)], "", 0))
    if job := next((each for each in ended if each.reason == "JobLaunchFailure"), None):
        complain("sbatch", f"job {job.id}: {job.record.message}")
    return max(each.exit_status[0] or int(each.state != "COMPLETED") for each in ended)


def run(given: Options, operands: list[str]) -> int:
    """Submit a job and print its number. With `--wait`, also wait for the job to end."""
    own, (text, name) = host.own_variables(), _read(given, operands)
    script.check(text)
    if b"\n#PBS" in text and b"\n#SBATCH" not in text:
        complain("sbatch", "#PBS lines have no effect; write them as #SBATCH lines", "warning")
    options = script.combine(b"" if "wrap" in given else text, own, given)
    options["job-name"] = options.get("job-name") or name
    options["chdir"] = os.path.abspath(options.get("chdir", "."))
    with cluster.session(lambda each: cluster.allocation(each, options)) as (client, allocation):
        settings = batch.settings(options, allocation)
        settings |= {f"argument{n}": each for n, each in enumerate(operands[1:])}
        files = packing.secret_files(options.get("export", "ALL"), settings, own)
        files[environment.SCRIPT_FILE] = text
        if allocation.nodes > 1:
            from frameworks.slurm.commands.gang_key import new_key

            files[environment.KEY_FILE] = new_key()
        receipt = client.submit(
            batch.job_fields(options, allocation) | {"command": host.python_command("launcher")},
            after=_dependencies(client, options),
            secret_files=files,
            details=batch.details(
                options, allocation, os.path.abspath(operands[0]) if operands else ""
            ),
            credential=True,
        )
        show([f"{'' if 'parsable' in options else 'Submitted batch job '}{receipt.number}"])
        # The user did not choose the grace period. Extra output can confuse Snakemake, which reads
        # stderr together with the job number.
        for warning in receipt.warnings_except("kill_grace"):
            complain("sbatch", warning, "warning")
        return _wait(client, receipt.number) if "wait" in options else 0
