"""Translate an srun call outside of a job into the options of `mesos-py run`."""

from __future__ import annotations

from frameworks.slurm.core import batch, signals, values
from frameworks.slurm.core.allocation import Allocation
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options


def run_options(options: Options, allocation: Allocation) -> list[str]:
    """Return `mesos-py run` options that run each Slurm task as one instance.

    Each instance gets an equal share of its node's resources.
    """
    nodes, tasks, size, choice = allocation
    per_node = -(-tasks // nodes)
    if size.gpus % per_node:
        raise SlurmError("tasks cannot share a GPU outside of a job; use --gpus-per-task or sbatch")
    words = [
        *("--quiet", "--interactive", "--no-shell", "--no-pause"),
        "--prefix" if "label" in options else "--no-prefix",
        f"--name={batch.printable(options['job-name'])}",
        f"--instances={tasks}",
        f"--cpus={size.cpus * 1000 // per_node / 1000}",
        f"--mem={int(size.mem // per_node)}MB",
        f"--gpus={int(size.gpus // per_node)}",
        f"--kill-grace={signals.KILL_WAIT_S}s",
    ]
    if nodes > 1 or options.get("kill-on-bad-exit", "0") != "0":
        words.append(f"--per-agent={per_node}")
    elif tasks > 1:
        words.append("--gang")
    if nodes == 1 < tasks:
        words.append("--same=hostname")
    if "pty" in options:
        words.append("--tty")
    if options.get("account"):
        words.append(f"--role={options['account']}")
    if limit_s := values.time_limit(options.get("time", "0")):
        words.append(f"--time-limit={limit_s}s")
    if choice.fields():
        if not choice.nodes:
            raise SlurmError("Requested node configuration is not available: there are no agents")
        words += [f"--host={node.host}" for node in choice.nodes]
    return words
