"""The entry point of all Slurm commands. Each has a module with `PARSER`, `USAGE` and `run`."""

import importlib
import os
import signal
import sys

from frameworks.slurm.commands.console import VERSION, complain, show
from frameworks.slurm.core.errors import SlurmError, UnknownJob
from mesos_py.cli import process

COMMANDS = (
    "sbatch",
    "salloc",
    "srun",
    "squeue",
    "sacct",
    "scancel",
    "scontrol",
    "sinfo",
    "sacctmgr",
    "sshare",
    "sstat",
    "seff",
)
_ISO_TIME_FORMATS = ("", "standard", "%FT%T", "%Y-%m-%dT%H:%M:%S")
# Slurm's error prefixes for an unreachable controller. JupyterHub keeps a notebook running during
# an outage only if squeue's error has this prefix.
_UNREACHABLE = {
    "squeue": "slurm_load_jobs error:",
    "sinfo": "slurm_load_partitions:",
    "sbatch": "sbatch: error: Batch job submission failed:",
}


def _run(name: str, words: list[str]) -> int:
    module = importlib.import_module(f"{__package__}.{name}")
    options, operands = module.PARSER.parse(words)
    if "help" in options:
        show([f"Usage: {name} {module.USAGE}", "", "Options:", *module.PARSER.describe()])
    elif "version" in options:
        show([f"slurm {VERSION}"])
    else:
        style = os.environ.get("SLURM_TIME_FORMAT", "")
        if name in ("squeue", "sacct", "scontrol") and style not in _ISO_TIME_FORMATS:
            complain(name, f"SLURM_TIME_FORMAT={style} has no effect in mesos-py", "warning")
        return int(module.run(options, operands))
    return 0


def _report(name: str, error: Exception) -> None:
    from mesos_py.errors import MesosPyError, NotLeader, Unavailable

    if isinstance(error, Unavailable | NotLeader):
        start = _UNREACHABLE.get(name, f"{name}: error:")
        sys.stderr.write(f"{start} Unable to contact slurm controller ({error})\n")
    elif isinstance(error, UnknownJob):
        sys.stderr.write("slurm_load_jobs error: Invalid job id specified\n")
    elif isinstance(error, SlurmError | MesosPyError | OSError):
        complain(name, str(error))
    else:
        raise error


def main(name: str) -> None:
    """Run a command and exit."""
    process.pause_gc()
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    # Open /dev/null on any closed standard stream, so that no other file gets descriptor 0, 1 or 2.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)
    os.close(descriptor)
    try:
        code = _run(name, sys.argv[1:])
    except BrokenPipeError:
        code = 128 + signal.SIGPIPE
    except Exception as error:
        _report(name, error)
        code = 1
    process.exit_now(code)
