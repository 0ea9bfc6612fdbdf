"""srun: start tasks in the current job, or through `mesos-py run` if called outside of a job."""

from __future__ import annotations

import os
import sys

from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import attached, batch, defaults, environment, script, steps
from frameworks.slurm.core.allocation import allocate
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, Parser
from frameworks.slurm.node import host, step

PARSER = Parser(
    f"{script.SHARED} l,label u,unbuffered cpu-bind,cpu_bind= exact overlap pty "
    "K,kill-on-bad-exit? q,qos= hint=",
    has_command=True,
)
USAGE = "[OPTIONS] COMMAND [ARGUMENTS]"
_ONLY_OUTSIDE = ("time", "account", "partition", "constraint", "pty")
_ONLY_INSIDE = ("output", "error", "open-mode", "overlap")


def _run_attached(options: Options, argv: list[str], own: Variables) -> int:
    import tempfile

    from frameworks.slurm.commands import cluster, packing

    options["job-name"] = options.get("job-name") or os.path.basename(argv[0])
    options["chdir"] = os.path.abspath(options.get("chdir", "."))
    if "partition" in options:
        # List all nodes, not a sample, because `mesos-py run` needs every host in the partition.
        allocation = allocate(options, cluster.query(cluster.nodes))
    else:
        allocation = cluster.query(lambda client: cluster.allocation(client, options))
    words = attached.run_options(options, allocation)
    files = packing.secret_files(
        options.get("export", "ALL"), batch.settings(options, allocation), own
    )
    for name, data in files.items():
        with tempfile.TemporaryFile() as file:
            file.write(data)
            os.set_inheritable(descriptor := os.dup(file.fileno()), True)
        words.append(f"--secret-file={name}=/dev/fd/{descriptor}")
    command = ["run", *words, "--", *host.python_command("attached"), *argv]
    os.execv(sys.executable, [sys.executable, "-EP", "-m", "mesos_py.cli", *command])


def run(options: Options, argv: list[str]) -> int:
    """Run a command, and return its exit code."""
    if not argv:
        raise SlurmError("No command given to execute")
    own = host.own_variables()
    is_inside = environment.JOB_DIRECTORY in own
    misplaced = _ONLY_OUTSIDE if is_inside else _ONLY_INSIDE
    # Ignore SLURM_* variables for options that do not apply here. A shell profile sets them for
    # every srun call, both inside and outside of jobs.
    options = {k: v for k, v in defaults.read("SLURM", own).items() if k not in misplaced} | options
    if refused := options.keys() & misplaced:
        place = "inside" if is_inside else "outside of"
        raise SlurmError(f"option '--{min(refused)}' is not supported {place} a job")
    if ":" in argv[1:-1] and argv[argv.index(":", 1) + 1].startswith("-"):
        raise SlurmError("heterogeneous steps (':') are not supported")
    for option in steps.ineffective(options):
        complain("srun", f"{option} has no effect in mesos-py", "warning")
    return step.run(options, argv, own) if is_inside else _run_attached(options, argv, own)
