"""salloc: hold a job while a local command runs. Each srun of that command is a step of the job."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import threading

from frameworks.jobs.client import JobClient
from frameworks.runtime import mpi_guard
from frameworks.slurm.commands import allocating, outside, packing
from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import defaults, environment, job_options
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options, refuse_operands
from frameworks.slurm.node import host, shells
from frameworks.slurm.node.mpi import detection, guards
from mesos_py.errors import MesosPyError

PARSER = job_options.SALLOC
USAGE = "[OPTIONS] [COMMAND [ARGUMENTS]]"
# The command does not run on a node of the job, so it lacks the variables with these suffixes.
_OF_NODES = ("PROCID", "LOCALID", "NODEID", "GTIDS", "_ON_NODE", "NODENAME")


def _watch(number: int, command: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(MesosPyError), JobClient() as client:
        client.wait(number)
        if command.poll() is None:
            allocating.say("salloc", {}, f"Job allocation {number} has been revoked.")
            # An interactive shell ignores this signal.
            command.terminate()


def run(given: Options, argv: list[str]) -> int:
    """Run a command or the user's shell, and return its exit code."""
    own = host.own_variables()
    options = {"job-name": "interactive"} | defaults.read("SALLOC", own) | given
    host.enter(options.pop("chdir", "."))
    if "no-shell" in options:
        refuse_operands(argv)
    elif not shutil.which((argv := argv or [own.get("SHELL") or "/bin/sh"])[0]):
        raise SlurmError(f"Unable to find command {argv[0]!r}")
    for warning in job_options.warnings(list(job_options.ignored(options).values())):
        complain("salloc", warning, "warning")
    with (
        allocating.job("salloc", options, own) as job,
        tempfile.TemporaryDirectory(prefix="mesos-py-salloc-") as scratch,
    ):
        allocating.say("salloc", options, f"Granted job allocation {job.number}")
        if not argv:
            return 0
        variables = environment.inheritable(own) | {"PWD": os.getcwd()}
        variables |= {k: v for k, v in job.variables.items() if not k.endswith(_OF_NODES)}
        variables = shells.with_commands(variables, packing.COMMANDS, is_interactive=os.isatty(0))
        rule = mpi_guard.rule(mpi_guard.NETWORK, (f"@{each}" for each in job.record.hosts))
        variables = guards.with_wrappers(mpi_guard.blocked(variables, rule), scratch)
        if detection.has_launcher(argv):
            argv = [*mpi_guard.HERE, rule, *argv]
        # The terminal sends these signals to the command too.
        for number in (signal.SIGINT, signal.SIGQUIT):
            signal.signal(number, lambda *_: None)
        command = subprocess.Popen(argv, env=variables)
        threading.Thread(target=_watch, args=(job.number, command), daemon=True).start()
        try:
            code = command.wait()
        finally:
            command.send_signal(signal.SIGHUP)
        code = code if code >= 0 else 128 - code
        if job.client.submission(job.number).state == "running":
            allocating.say("salloc", options, f"Relinquishing job allocation {job.number}")
            outside.end_job(job.number, job.record, code)
        if failure := job.failure():
            complain("salloc", failure)
        return code
