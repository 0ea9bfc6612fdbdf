"""sstat: show the peak memory and CPU time of running jobs."""

from __future__ import annotations

from dataclasses import replace

from frameworks.jobs.client import JobClient
from frameworks.slurm.commands import cluster
from frameworks.slurm.commands.console import complain, show, show_table
from frameworks.slurm.core import accounting, job_ids, jobs, tables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, Parser

PARSER = Parser(
    "j,jobs+ a,allsteps o,format,fields+ e,helpformat n,noheader p,parsable P,parsable2 "
    "noconvert h,help"
)
USAGE = "[OPTIONS] -j JOB_ID[.STEP]"


def _measure(client: JobClient, wanted: job_ids.JobId) -> list[jobs.Job]:
    found = jobs.of_listing(cluster.listing(client, [wanted], {}), [wanted])
    running = [job for job in found if job.state in ("RUNNING", "COMPLETING")]
    usage = {n: client.usage(n) for n in {job.submission.number for job in running}}
    for job in running:
        job.step = f".{wanted.step or job.step_name}"
        if used := usage[job.submission.number].get(job.record.index):
            job.record = replace(job.record, **used._asdict())
    return running


def run(options: Options, operands: list[str]) -> int:
    """Print a line for each running job. Every step ID shows the usage of its whole job."""
    if "helpformat" in options:
        show(sorted(accounting.SSTAT_FORMAT.split()))
        return 0
    if not (ids := job_ids.parse(" ".join([options.get("jobs", ""), *operands]), steps=True)):
        raise SlurmError("You didn't give me any jobs to stat.")
    columns = accounting.columns(options.get("format") or accounting.SSTAT_FORMAT, options)
    found = cluster.query(lambda client: [_measure(client, each) for each in ids])
    show_table("sstat", tables.report(columns, [job for each in found for job in each], options))
    for wanted, running in zip(ids, found, strict=True):
        if not running:
            complain("sstat", f"No steps running for job {wanted.text}")
    return 0
