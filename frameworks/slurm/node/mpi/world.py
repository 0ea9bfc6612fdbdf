"""Let an MPI library's own launcher serve the tasks that srun starts.

A rank finds its launcher through environment variables. srun therefore runs mpirun with one idle
*placeholder* for each task, collects the placeholders' variables, and gives them to the real tasks.
The tasks remain children of srun, with the streams, signals and GPUs of any other step.
"""

from __future__ import annotations

import itertools
import os
import re
import select
import signal
import subprocess
import tempfile
import time
import zlib
from binascii import a2b_base64

from frameworks.runtime import mpi_guard
from frameworks.slurm.core import environment
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import host
from frameworks.slurm.node.mpi import guards
from frameworks.slurm.node.mpi.detection import Launcher
from frameworks.slurm.node.mpi.placeholder import MARK

_START_S, _STOP_S, _POLL_S = 120, 5, 0.2
_LOOPBACK = "127.0.0.1"
_REPORT = re.compile(MARK + rb" ([0-9]+) (\S+)\s*\n")


def _hydra_hosts(hosts: list[str]) -> list[str]:
    """Return a host file for Hydra, which takes each host once and then repeats the list."""
    runs = [list(run) for _, run in itertools.groupby(hosts)][: len(set(hosts))]
    if list(itertools.islice(itertools.cycle(itertools.chain(*runs)), len(hosts))) != hosts:
        raise SlurmError("MPICH cannot place its ranks like this; use --distribution=block")
    return [f"{run[0]}:{len(run)}" for run in runs]


class World:
    """A running launcher. Its exit means that a rank has called MPI_Abort.

    Args:
        launcher: The program to run.
        hosts: The host of each rank.
        variables: The job's environment, whose PATH starts with the Slurm commands.
        job: The job, from `Registry.job`.
    """

    def __init__(
        self, launcher: Launcher, hosts: list[str], variables: Variables, job: Variables
    ) -> None:
        self._launcher, self._size = launcher, len(hosts)
        self._hosts = tempfile.NamedTemporaryFile("w", dir=variables[environment.JOB_DIRECTORY])  # noqa: SIM115
        is_hydra = launcher.kind == "pmi2"
        words = ["-pmi-port"] if is_hydra else ["--allow-run-as-root", "--bind-to", "none"]
        is_local = set(hosts) == {job["SLURM_JOB_NODELIST"].partition(",")[0]}
        if is_local:
            # A launcher that sees no Slurm job starts the placeholders itself, and needs only
            # loopback to reach them.
            variables = {k: v for k, v in variables.items() if not k.startswith("SLURM")}
            if is_hydra:
                words += ["-launcher", "fork", "-localhost", _LOOPBACK]
                words += ["-hosts", f"{_LOOPBACK}:{self._size}"]
            else:
                words += ["--oversubscribe"]
        else:
            print(*(_hydra_hosts(hosts) if is_hydra else hosts), sep="\n", file=self._hosts)
            self._hosts.flush()
            if is_hydra:
                words += ["-launcher", "slurm", "-f", self._hosts.name]
            else:
                words += ["--map-by", "seq:OVERSUBSCRIBE", "--hostfile", self._hosts.name]
        # The launcher starts its daemons with the first srun on PATH. If Open MPI were called by
        # its full path, it would search its own directory first.
        directory, name = os.path.split(launcher.path)
        commands, _, rest = variables["PATH"].partition(":")
        own = {environment.IN_STEP: environment.FOR_MPI, "PATH": f"{commands}:{directory}:{rest}"}
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        words += ["-n", str(self._size), *host.python_command("mpi.placeholder")]
        self.process = subprocess.Popen(
            [
                *mpi_guard.HERE,
                mpi_guard.LOOPBACK if is_local else guards.rule_of(job),
                name,
                *words,
            ],
            env=variables | own,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
            preexec_fn=lambda: signal.pthread_sigmask(signal.SIG_UNBLOCK, mask),  # noqa: PLW1509
        )
        assert self.process.stdout is not None
        self._output, self._is_stopping = self.process.stdout.fileno(), False

    def ranks(self) -> list[Variables]:
        """Wait for the placeholders, and return the variables of each rank. Raises SlurmError."""
        found: dict[int, Variables] = {}
        text, deadline_s = b"", time.monotonic() + _START_S
        while time.monotonic() < deadline_s and signal.SIGTERM not in signal.sigpending():
            if select.select([self._output], [], [], _POLL_S)[0]:
                if not (data := os.read(self._output, 65536)):
                    break
                for rank, packed in _REPORT.findall(text + data):
                    found[int(rank)] = environment.unpack(zlib.decompress(a2b_base64(packed)))
                text = _REPORT.sub(b"", text + data)
                if len(found) == self._size:
                    return [found[rank] for rank in range(self._size)]
        raise SlurmError(
            f"{self._launcher.path} did not start on all nodes. Run the program with mpirun, or "
            f"pass --mpi=none if it needs no MPI.\n{text.decode(errors='replace')}".rstrip()
        )

    def exit_code(self, timeout_s: float) -> int | None:
        """Return the launcher's exit code, or None if it is still running after `timeout_s`."""
        try:
            return self.process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            return None

    def copy_messages(self) -> None:
        """Copy the launcher's output to stderr. Open MPI prints the errors of its ranks there."""
        while data := os.read(self._output, 65536):
            if not self._is_stopping:
                host.write_all(2, data)

    def close(self) -> None:
        """Stop the launcher, which stops its daemons and placeholders."""
        self._is_stopping = True
        self.process.terminate()
        if self.exit_code(_STOP_S) is None:
            host.send(-self.process.pid, signal.SIGKILL)
        self._hosts.close()
