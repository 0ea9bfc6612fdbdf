"""The environment variables that Slurm's commands read in place of options."""

from __future__ import annotations

from collections.abc import Mapping

from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options

# The supported variables by prefix. For example, "job-name" stands for SBATCH_JOB_NAME, and
# "timelimit:time" means that SBATCH_TIMELIMIT sets --time.
_SUPPORTED = {
    "SBATCH": "account constraint cpus-per-gpu error exclusive export get-user-env gpus "
    "gpus-per-node gpus-per-task gres hint job-name mem-per-cpu mem-per-gpu no-requeue open-mode "
    "output partition qos requeue signal wait wckey timelimit:time mem-per-node:mem "
    "array-inx:array clusters core-spec distribution gpu-bind gpu-freq gres-flags input mem-bind "
    "network no-kill overcommit reservation spread-job threads-per-core",
    "SALLOC": "account constraint gpus gpus-per-node gres partition qos reservation timelimit:time",
    "SCANCEL": "account batch full name partition state user",
    "SINFO": "format partition sort",
    "SLURM": "account constraint cpu-bind kill-bad-exit:kill-on-bad-exit labelio:label overlap "
    "partition timelimit:time reservation mpi-type:mpi ntasks nnodes:nodes ntasks-per-node gres "
    "gpus gpus-per-node gpus-per-task job-name",
    "SRUN": "cpus-per-task",
    "SQUEUE": "account array format format2:Format names:name partition sort states:state "
    "users:user qos",
}
# Slurm's variables that are rejected as unsupported. Other unknown names are ignored, because
# scripts define their own variables, such as SBATCH_OPTIONS.
_REFUSED = {
    "SBATCH": "batch burst-buffer container",
    "SCANCEL": "interactive qos wckey",
    "SQUEUE": "licenses",
}
_LAYOUTS = ("format", "Format", "long", "start", "summarize", "list-reasons")
# Inside a job, srun's other variables describe the job, or are meant for new jobs.
_FOR_STEPS = ("cpu-bind", "kill-on-bad-exit", "label", "overlap", "mpi", "cpus-per-task")
_FLAGS = ("batch", "full", "label", "overlap")


def _variable(prefix: str, word: str) -> str:
    return f"{prefix}_{word.partition(':')[0].upper().replace('-', '_')}"


def read(prefix: str, variables: Mapping[str, str]) -> Options:
    """Return the options set by environment variables. Raises SlurmError if one is unsupported."""
    for word in _REFUSED.get(prefix, "").split():
        if value := variables.get(name := _variable(prefix, word)):
            raise SlurmError(f"variable {name}={value} is not supported by mesos-py; unset it")
    found = {}
    for word in _SUPPORTED[prefix].split():
        option, value = word.rpartition(":")[2], variables.get(_variable(prefix, word))
        if value and not (option in _FLAGS and value.lower() in ("0", "f", "false", "no")):
            found[option] = value
    return found


def of_srun(variables: Mapping[str, str], *, is_step: bool) -> Options:
    """Return the defaults of srun for a step in an existing job, or for a new job."""
    found = read("SLURM", variables) | read("SRUN", variables)
    return {name: value for name, value in found.items() if name in _FOR_STEPS or not is_step}


def apply(prefix: str, variables: Mapping[str, str], given: Options) -> Options:
    """Return the command-line options in `given`, with defaults from environment variables."""
    replaced = _LAYOUTS if given.keys() & _LAYOUTS else ()
    return {k: v for k, v in read(prefix, variables).items() if k not in replaced} | given
