"""srun: run a step in the current job, in the job of `--jobid`, or else in a new job."""

from __future__ import annotations

import os

from frameworks.slurm.commands.console import complain, show
from frameworks.slurm.core import defaults, environment, job_options, step_options
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host, step
from frameworks.slurm.node.registry import Registry

PARSER = job_options.SRUN
USAGE = "[OPTIONS] COMMAND [ARGUMENTS]"


def _run_in_new_job(options: Options, argv: list[str], own: Variables) -> int:
    from frameworks.slurm.commands import allocating, outside, submitting

    # Other users see the name, and a command that was quoted by mistake includes its arguments.
    program = argv[0].partition(" ")[0].partition("=")[0]
    options["job-name"] = options.get("job-name") or os.path.basename(program) or "srun"
    of_step = {name: value for name, value in options.items() if name in job_options.OF_STEP}
    of_step["owns-job"] = ""
    if "test-only" in options:
        with submitting.prepared(options, own, "srun") as draft:
            return draft.test()
    with allocating.job("srun", options, own) as job:
        try:
            code = outside.run_step(job.number, job.record, of_step, argv, own)
        except SlurmError as error:
            raise SlurmError(job.failure() or error) from None
        if failure := job.failure():
            complain("srun", failure)
        return code or int(bool(failure))


def _run_in_other_job(text: str, options: Options, argv: list[str], own: Variables) -> int:
    from frameworks.slurm.commands import cluster, outside
    from frameworks.slurm.core import job_ids, jobs

    if len(ids := job_ids.parse(text)) != 1:
        raise invalid("jobid", text, "must be one job ID")
    with cluster.session(lambda client: cluster.listing(client, ids, {})) as (_, listing):
        found = jobs.of_listing(listing, ids)
    if not found or found[0].state != "RUNNING":
        reason = f"Job is {found[0].state}" if found else "Invalid job id specified"
        hint = "" if "jobid" in options else ". To get a new job, unset SLURM_JOB_ID"
        raise SlurmError(f"Unable to confirm allocation for job {text}: {reason}{hint}")
    return outside.run_step(found[0].number, found[0].record, options, argv, own)


def run(given: Options, argv: list[str]) -> int:
    """Run a command, and return its exit code."""
    if given.get("mpi") == "list":
        show(["MPI plugin types are...", *(f"\t{each}" for each in step_options.MPI_TYPES)])
        return 0
    if not argv:
        raise SlurmError("No command given to execute")
    own = host.own_variables()
    registry = Registry(own.get(environment.JOB_DIRECTORY, os.devnull))
    is_local = registry.has_job()
    current = (registry.job() if is_local else own).get("SLURM_JOB_ID", "")
    if given.get("jobid") == current != "":
        del given["jobid"]
    is_step = bool(current) or "jobid" in given
    options = defaults.of_srun(own, is_step=is_step) | given
    if own.pop("MESOS_PY_SLURM_BRACKETS", ""):
        options["label-format"] = "[{}] "  # The labels of `mesos-py mpi run`.
    step_options.check(options, argv)
    environment.select(options.get("export", "ALL"), {})
    ignored = list(job_options.ignored(options, is_step=is_step).values())
    if "pty" in options and not os.isatty(0):
        del options["pty"]
        ignored.append("--pty without a terminal")
    for warning in job_options.warnings(ignored):
        complain("srun", warning, "warning")
    if not is_step:
        return _run_in_new_job(options, argv, own)
    if is_local and "jobid" not in options:
        return step.run(options, argv, own)
    return _run_in_other_job(options.get("jobid", current), options, argv, own)
