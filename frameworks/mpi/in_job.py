"""Run the ranks as a step if `mesos-py mpi run` is called in a job of sbatch, salloc or srun."""

from __future__ import annotations

import math
import os
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from mesos_py.base.exit_codes import Exit, of_signal

# The options that only a new allocation can follow, by parameter name.
_NEEDS_ALLOCATION: Final = {
    "uris": "--uri",
    **{n: f"--{n}" for n in ("master", "image", "role", "user", "priority", "same")},
}


def number() -> str:
    """Return the number of the caller's Slurm job on mesos-py, or "" outside of such a job."""
    is_ours = os.environ.get("SLURM_CLUSTER_NAME") == "mesos-py"
    return os.environ.get("SLURM_JOB_ID", "") if is_ours else ""


def obstacle(options: Mapping[str, Any], given: set[str]) -> str:
    """Return why the ranks cannot run in the job, or "". `given` names the explicit options."""
    if names := given & _NEEDS_ALLOCATION.keys():
        return f"{_NEEDS_ALLOCATION[min(names)]} does not apply to a running job"
    if any(Path(each).absolute().parent != Path.cwd() for each in options["files"]):
        return "--file names a file outside of the working directory"
    try:
        argv = [*_srun(options, given), "--test-only", "true"]
        test = subprocess.run(argv, input="", capture_output=True, text=True, check=False)
    except OSError as error:
        return f"cannot run srun: {error.strerror}"
    return test.stderr.strip().removeprefix("srun: error: ") if test.returncode else ""


def _srun(options: Mapping[str, Any], given: set[str]) -> list[str]:
    flags = {
        "mpi": "pmix" if options["backend"] == "openmpi" else "pmi2",
        "ntasks": options["ranks"],
        "ntasks-per-node": 1 if options["placement"] == "one-per-agent" else options["ppn"],
        "cpus-per-task": (cpus := max(1, math.ceil(options["cpus"]))),
        "mem-per-cpu": "mem" in given and math.ceil(options["mem"] / cpus),
        "chdir": options["directory"],
        "job-name": options["name"],
        "input": "0",
    }
    label = ["--label"] if options["prefix"] else []
    return ["srun", *label, *(f"--{name}={value}" for name, value in flags.items() if value)]


def run(options: Mapping[str, Any], given: set[str], env: Mapping[str, str]) -> int:
    """Run the step, and return the command's exit code."""
    limits = [each for each in (options["timeout_s"], options["time_limit_s"]) if each is not None]
    variables = {**os.environ, **env, "MESOS_PY_SLURM_BRACKETS": "1"}
    argv = [*_srun(options, given), "--", *options["program"]]
    with subprocess.Popen(argv, env=variables) as step:
        signal.signal(signal.SIGTERM, lambda *_: step.terminate())
        try:
            code = step.wait(min(limits, default=None))
        except subprocess.TimeoutExpired:
            step.terminate()
            return Exit.TIMED_OUT
    return code if code >= 0 else of_signal(-code)
