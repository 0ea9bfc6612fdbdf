"""Run the MPI launchers of a job under `mpi_guard`, so that they accept only the job.

A guard covers all launchers below it on its host. The launcher of `srun` and a script's own mpirun
therefore need one each, and so does a daemon that either of them starts on another node.
"""

import os

from frameworks.runtime import mpi_guard
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.node.shells import quoted

_DAEMONS = ("orted", "prted", "hydra_pmi_proxy")
_LAUNCHERS = [
    f"{name}{suffix}"
    for name in ("mpirun", "mpiexec")
    for suffix in ("", ".openmpi", ".mpich", ".hydra")
]
# The directory in the sandbox with a wrapper for each launcher on the job's PATH.
_WRAPPERS = "slurm_mpi"
# A wrapper takes its directory off PATH, so that the guard finds the real launcher.
_WRAPPER = """\
#!/bin/sh
own={directory}:
PATH=${{PATH%%"$own"*}}${{PATH#*"$own"}}
exec {guard} "${{0##*/}}" "$@"
"""


def command(job: Variables, *, loopback: bool = False) -> list[str]:
    """Return the words that go before a launcher's command."""
    peers = job.get("addresses", "").split(",")
    return [*mpi_guard.HERE, *mpi_guard.arguments(peers, loopback=loopback)]


def on_other_node(argv: list[str], job: Variables) -> list[str]:
    """Return the command of a task on another node, under a guard if it is a launcher's daemon."""
    return [*command(job), *argv] if os.path.basename(argv[0]) in _DAEMONS else argv


def without_wrappers(path: str) -> str:
    """Return a value of PATH without the wrappers of this job or of the job that submitted it."""
    return ":".join(each for each in path.split(":") if os.path.basename(each) != _WRAPPERS)


def wrap_launchers(sandbox: str, path: str, job: Variables) -> str:
    """Write a wrapper for each launcher on `path`, and return a PATH that finds those first."""
    entries = without_wrappers(path).split(":")
    found = [
        (position, name)
        for position, entry in enumerate(entries)
        for name in _LAUNCHERS
        if os.access(os.path.join(entry, name), os.X_OK)
    ]
    if found:
        os.makedirs(directory := f"{sandbox}/{_WRAPPERS}", exist_ok=True)
        guard = " ".join(map(quoted, command(job)))
        script = _WRAPPER.format(directory=quoted(directory), guard=guard)
        for name in {name for _, name in found}:
            with open(f"{directory}/{name}", "wb") as file:
                file.write(os.fsencode(script))
                os.fchmod(file.fileno(), 0o700)
        entries.insert(found[0][0], directory)
    return ":".join(entries)
