"""Helpers that start MPI jobs and find their processes."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import psutil

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, Ended, environment
from tests.kit.waiting import gone, until


@dataclass(frozen=True)
class Mpi:
    """An installed MPI implementation, with the names of its compiler and processes."""

    name: str
    compiler: str
    launcher: str
    # The process names of its launcher and proxy, in all supported versions.
    processes: frozenset[str]
    # The environment variable that holds the rank number.
    rank: str


_HYDRA: Final = frozenset({"mpiexec.hydra", "hydra_pmi_proxy"})
_ORTE_AND_PRRTE: Final = frozenset({"mpirun.openmpi", "orted", "prterun", "prte", "prted"})
MPICH: Final = Mpi("mpich", "mpicc.mpich", "mpiexec.hydra", _HYDRA, "PMI_RANK")
OPENMPI: Final = Mpi(
    "openmpi", "mpicc.openmpi", "mpirun.openmpi", _ORTE_AND_PRRTE, "OMPI_COMM_WORLD_RANK"
)


# About one in thirty of Debian's orted processes crashes by itself, with SIGSEGV or during startup,
# which a test cannot tell from a bug in mesos-py. So Open MPI jobs are retried after such a crash,
# and tests that kill jobs use only MPICH unless MPI_OPENMPI=all.
CRASHED: Final = ("exited with status 139", "exited with status 213")
KILLABLE_MPIS: Final = [MPICH, OPENMPI] if os.environ.get("MPI_OPENMPI") == "all" else [MPICH]


def run(cluster: Cluster, mpi: Mpi, *args: str, **options: Any) -> subprocess.Popen[bytes]:
    """Start a job."""
    return subprocess.Popen(
        [*MESOS_PY, "mpi", "run", "--backend", mpi.name, *args],
        cwd=cluster.directory.parent,
        env=environment(cluster.address),
        **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options},
    )


def end(*jobs: subprocess.Popen[bytes]) -> list[Ended]:
    """Wait for the jobs and return their results."""
    with killed_on_exit(*jobs):
        outputs = [job.communicate(timeout=LIMIT_S) for job in jobs]
    return [Ended(job.returncode, *each) for job, each in zip(jobs, outputs, strict=True)]


def end_of(start: Callable[[], Ended]) -> Ended:
    """Run a job, retrying up to three times if a proxy crashes by itself."""
    ended = start()
    for _ in range(3):
        if not any(each in ended.err for each in CRASHED):
            break
        ended = start()
    return ended


@contextmanager
def killed_on_exit(*jobs: subprocess.Popen[bytes]) -> Iterator[None]:
    """Kill the jobs that outlive the block, which would disturb later tests."""
    try:
        yield
    finally:
        for job in jobs:
            if job.poll() is None:
                job.kill()
                job.communicate()


def parent_of(process: psutil.Process) -> psutil.Process:
    parent = process.parent()
    assert parent is not None
    return parent


class RunningJob:
    """The processes of a running job with one rank per agent."""

    def __init__(
        self,
        cluster: Cluster,
        mpi: Mpi,
        program: str,
        directory: Path,
        hosts: int = 2,
        *,
        options: Sequence[str] = (),
    ) -> None:
        directory.mkdir(exist_ok=True)
        directory.chmod(0o777)
        placed = ("-n", str(hosts), "--placement", "one-per-agent", *options)
        self.wrapper = run(cluster, mpi, *placed, program, f"*:mid:{directory}")
        try:
            self._find(mpi, [directory / str(rank) for rank in range(hosts)])
        except BaseException as error:
            self.wrapper.kill()
            _, err = self.wrapper.communicate()
            raise AssertionError(f"the job did not reach its barrier: {err.decode()}") from error

    def _find(self, mpi: Mpi, files: Sequence[Path]) -> None:
        ended = self.wrapper.poll
        until(lambda: all(file.exists() for file in files) or ended() is not None, LIMIT_S)
        assert ended() is None
        self.ranks = [psutil.Process(int(file.read_text())) for file in files]
        self.keepers = [parent_of(rank) for rank in self.ranks]
        self.proxies = [parent_of(keeper) for keeper in self.keepers]
        (self.guard,) = psutil.Process(self.wrapper.pid).children()
        (self.launcher,) = self.guard.children()
        names = {each.name() for each in self.proxies} | {self.launcher.name()}
        assert len(names) == 2, names
        assert names <= mpi.processes, names
        self.pids = [each.pid for each in [*self.ranks, *self.keepers, *self.proxies]]
        self.pids += [self.launcher.pid, self.guard.pid]

    def close(self) -> None:
        """Kill the job, which would otherwise disturb later tests."""
        self.wrapper.kill()
        self.wrapper.communicate()

    def end(self) -> tuple[int, str]:
        """Wait until all the job's processes have exited, and return its exit code and stderr."""
        _, err = self.wrapper.communicate(timeout=LIMIT_S)
        until(lambda: all(map(gone, self.pids)))
        return self.wrapper.returncode, err.decode()


def gated(directory: Path, *command: str) -> list[str]:
    """Return a command that leaves a file named after its PID, and waits for the file `go`."""
    wait = ': >"$0/pid-$$"; until [ -e "$0/go" ]; do sleep 0.05; done'
    # parts.c explains the variable.
    return ["sh", "-c", f'{wait}; PARTS_MEET_IN="$0" exec "$@"', str(directory), *command]


def waiting_ranks(directory: Path, count: int) -> list[psutil.Process]:
    """Wait until `count` copies of a `gated` command have started, and return them."""
    until(lambda: len(list(directory.glob("pid-*"))) == count, LIMIT_S)
    return [psutil.Process(int(each.name[4:])) for each in directory.glob("pid-*")]


def _reports_calls(descriptor: Path) -> bool:
    with suppress(FileNotFoundError):
        return descriptor.readlink().name == "anon_inode:seccomp notify"
    return False


def guards_below(*pids: int) -> list[psutil.Process]:
    """Return the guards of MPI launchers among the descendants of these processes."""
    found = []
    for each in (child for pid in pids for child in psutil.Process(pid).children(recursive=True)):
        with suppress(FileNotFoundError, ProcessLookupError):
            if any(map(_reports_calls, Path(f"/proc/{each.pid}/fd").iterdir())):
                found.append(each)
    return found
