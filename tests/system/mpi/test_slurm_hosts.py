"""MPI in a Slurm job whose nodes are separate hosts."""

import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.local import LIMIT_S, environment
from tests.kit.mpi.hosts import MpiHosts, mpi_hosts
from tests.kit.mpi.jobs import MPICH, OPENMPI, gated, killed_on_exit, waiting_ranks
from tests.kit.mpi.programs import build

pytestmark = pytest.mark.needs("root", "nft", "mpicc.mpich", "mpicc.openmpi")
# The hosts are one machine, so the ranks must not look for each other's shared memory.
VARIABLES = {
    "UCX_TLS": "tcp,self",
    "UCX_NET_DEVICES": "eth0",
    "OMPI_MCA_btl": "self,tcp",
    "OMPI_MCA_btl_tcp_if_include": "eth0",
    "OMPI_MCA_oob_tcp_if_include": "eth0",
    "OMPI_ALLOW_RUN_AS_ROOT": "1",
    "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1",
}


def sbatch(cluster, directory, script):
    """Start an sbatch that waits for its job on two nodes."""
    argv = ["sbatch", "-QW", "-N2", "-n2", "-o", "out", "--wrap", script]
    path = f"{cluster.directory}/bin:{Path(sys.executable).parent}:/usr/bin:/bin"
    env = environment(cluster.address) | VARIABLES | {"PATH": path}
    return cluster.head.inside(lambda: subprocess.Popen(argv, cwd=directory, env=env))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[MpiHosts]:
    directory = tmp_path_factory.mktemp("hosts")
    resources = "cpus:1;mem:2048;ports:[29600-29699]"
    with mpi_hosts(directory, "a", "b", resources=resources, named_by_address=True) as made:
        assert made.cli("slurm", "install", str(directory / "bin")).code == 0
        # The first job starts processes that last, which would count as a test's leftovers.
        assert sbatch(made, directory, "true").wait(LIMIT_S) == 0
        yield made


@pytest.mark.extended
@pytest.mark.parametrize(
    ("mpi", "launch"),
    [(MPICH, "srun --mpi=pmi2"), (OPENMPI, "mpirun.openmpi")],
    ids=["srun", "mpirun"],
)
def test_launchers_in_a_job_accept_its_nodes_and_refuse_another_host(
    cluster, mpi, launch, tmp_path
):
    command = shlex.join(gated(tmp_path, str(build(tmp_path, mpi.compiler))))
    with killed_on_exit(job := sbatch(cluster, tmp_path, f"{launch} {command}")):
        waiting_ranks(tmp_path, 2)
        cluster.assert_guards_refuse_a_stranger(job.pid, count=2)
        (tmp_path / "go").touch()
        code = job.wait(LIMIT_S)
    output = (tmp_path / "out").read_text()
    assert (code, output.count("of 2: 1")) == (0, 2), output
