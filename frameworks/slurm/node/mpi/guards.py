"""Run the MPI launchers of a job under `mpi_guard`, so that they accept only the job.

A guard stops setuid programs such as sudo, so only commands that need one get one:

- A batch script, step or command of salloc that names a launcher runs under a guard as a whole,
  however it then finds the launcher.
- A launcher that another program finds on the job's PATH is a wrapper, which starts a guard.
- Any other launcher refuses to start, because of the variables from `mpi_guard.blocked`.
"""

import os
from collections.abc import Callable

from frameworks.runtime import mpi_guard
from frameworks.slurm.core.environment import JOB_DIRECTORY, Variables
from frameworks.slurm.node import host
from frameworks.slurm.node.shells import quoted

_NAMES = ("mpirun", "mpiexec", "orterun", "prterun")
_LAUNCHERS = [
    *_NAMES,
    *(f"{name}.{suffix}" for name in _NAMES[:2] for suffix in ("openmpi", "mpich", "hydra")),
]
# The name of the directory with a wrapper for each launcher on the job's PATH.
_WRAPPERS = "slurm_mpi"
# A wrapper takes its directory off PATH, so that the guard finds the real launcher.
_WRAPPER = """\
#!/bin/sh
own={directory}:
PATH=${{PATH%%"$own"*}}${{PATH#*"$own"}}
exec {guard} "${{0##*/}}" "$@"
"""


def rule_of(job: Variables) -> str:
    """Return the rule for the launchers of a job, which has `addresses` if it has several nodes."""
    if "addresses" not in job:
        return mpi_guard.ONE_HOST
    return mpi_guard.rule(mpi_guard.NETWORK, job["addresses"].split(","))


def names_launcher(script: bytes) -> bool:
    """Return whether a script has the name of a launcher outside of its comment lines."""
    code = b"\n".join(each for each in script.splitlines() if not each.lstrip().startswith(b"#"))
    return any(name.encode() in code for name in _NAMES)


def start_script(run: Callable[[Variables], None], files: list[int], variables: Variables) -> int:
    """Start a script with this process as its guard, and return its PID.

    The script's shell thus remains the child that gets the job's signals. Return 0 if the host
    allows no guard; a wrapper then explains that if the script gets as far as its launcher.
    """
    import threading

    from frameworks.runtime.mpi_guard import serving

    variables = mpi_guard.for_command(variables, variables[mpi_guard.RULE_VARIABLE])
    if mpi_guard.ANY in mpi_guard.parse(variables)[1]:
        if not (shell := host.fork(files)):
            run(variables)
        return shell
    try:
        shell, notifications = serving.start(lambda: host.fork(files), lambda: run(variables))
    except OSError:
        return 0
    server = serving.Server(notifications, variables, files[2])
    threading.Thread(target=server.serve, daemon=True).start()
    return shell


def without_wrappers(path: str) -> str:
    """Return a value of PATH without the wrappers of this job or of the job that submitted it."""
    return ":".join(each for each in path.split(":") if os.path.basename(each) != _WRAPPERS)


def with_wrappers(variables: Variables, parent: str) -> Variables:
    """Write a wrapper below `parent` for each launcher on PATH, and put those first on PATH."""
    entries = without_wrappers(variables.get("PATH", "")).split(":")
    found = [
        (position, name)
        for position, entry in enumerate(entries)
        for name in _LAUNCHERS
        if os.access(os.path.join(entry, name), os.X_OK)
    ]
    if not found:
        return variables
    directory = f"{parent}/{_WRAPPERS}"
    try:
        _write_wrappers(directory, {name for _, name in found}, variables[mpi_guard.RULE_VARIABLE])
    except OSError:
        # A full disk must not stop a job that may need no launcher. Launchers remain blocked.
        return variables
    entries.insert(found[0][0], directory)
    return variables | {"PATH": ":".join(entries)}


def _write_wrappers(directory: str, names: set[str], rule: str) -> None:
    os.makedirs(directory, exist_ok=True)
    guard = " ".join(map(quoted, [*mpi_guard.HERE, rule]))
    script = _WRAPPER.format(directory=quoted(directory), guard=guard)
    for name in names.difference(os.listdir(directory)):
        # The tasks of a step do this at the same time.
        with open(draft := f"{directory}/.{os.getpid()}", "wb") as file:
            file.write(os.fsencode(script))
            os.fchmod(file.fileno(), 0o700)
        os.replace(draft, f"{directory}/{name}")


def execute_task(argv: list[str], variables: Variables) -> None:
    """Execute a task of a step, under a guard if it is a part of a launcher or runs one."""
    from frameworks.slurm.node.mpi import detection

    variables = with_wrappers(variables, variables[JOB_DIRECTORY])
    if detection.has_launcher(argv):
        guard = [*mpi_guard.HERE, mpi_guard.GROUP_SIGNALS, variables[mpi_guard.RULE_VARIABLE]]
        argv = [*guard, host.find(argv[0], variables), *argv[1:]]
    host.execute(argv, variables)
