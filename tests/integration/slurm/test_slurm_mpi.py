"""MPI programs under srun, and under mpirun in a job."""

import shlex
import subprocess

import pytest

from tests.kit.listeners import NOBODY, assert_dropped, assert_only_loopback, listening, ports_of
from tests.kit.mpi.jobs import MPICH, OPENMPI, gated, guards_below, waiting_ranks
from tests.kit.mpi.programs import build

SOURCE = r"""
#include <mpi.h>
#include <stdio.h>
int main(int argc, char **argv) {
    int rank, sum;
    MPI_Init(0, 0);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (argc > 1 && rank == 1) MPI_Abort(MPI_COMM_WORLD, 7);
    MPI_Allreduce(&rank, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    printf("%d/%d\n", rank, sum);
    return MPI_Finalize();
}
"""
pytestmark = pytest.mark.needs("mpicc.mpich", "mpicc.openmpi")


def variables_of(mpi):
    variables = {"MPI": mpi, "KIND": "pmi2" if mpi == "mpich" else "pmix"}
    variables |= {"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1"}
    # The agents share a host name, so their ranks must not look for each other's shared memory.
    variables |= {"OMPI_MCA_btl": "self,tcp", "OMPI_MCA_pml": "ob1"}
    return variables | {"OMPI_MCA_mpi_yield_when_idle": "1"}


@pytest.fixture(params=["mpich", "openmpi"])
def in_job(request, shell, tmp_path):
    """Return a function that runs a script beside the program `sum`, in a job with two nodes."""
    (tmp_path / "sum.c").write_text(SOURCE)
    subprocess.run([f"mpicc.{request.param}", "-o", "sum", "sum.c"], cwd=tmp_path, check=True)
    code = "sbatch -QW -N2 -n3 -o out -e err job.sh || cat err; cat out"
    return lambda script: shell(code, f"set -eo pipefail\n{script}", **variables_of(request.param))


def test_ranks_form_one_world_with_each_launcher(in_job):
    assert in_job("""
    srun -l -m cyclic ./sum | sort | xargs
    mpirun.$MPI ./sum | sort | xargs
    mesos-py mpi run -n 2 ./sum | sort | xargs
    """) == ["0: 0/3 1: 1/3 2: 2/3", "0/3 1/3 2/3", "[0] 0/1 [1] 1/1"]


def test_hidden_program_fails_with_a_remedy_that_works(in_job):
    assert in_job("""
    echo ./sum > wrapper
    srun sh wrapper &> log || grep -c -- --mpi=$KIND log
    srun --mpi=$KIND sh wrapper | sort | xargs
    srun ./sum abort >&2 || echo aborted
    """) == ["1", "0/3 1/3 2/3", "aborted"]


@pytest.mark.needs("root")
@pytest.mark.parametrize("mpi", [MPICH, OPENMPI], ids=lambda mpi: mpi.name)
@pytest.mark.parametrize(
    ("launch", "is_on_loopback"),
    [("srun --mpi=$KIND -N1", True), ("srun --mpi=$KIND -N2", False), ("mpirun.$MPI", False)],
)
def test_launchers_in_a_job_refuse_another_account(
    cluster, shell, tmp_path, mpi, launch, is_on_loopback
):
    command = shlex.join(gated(tmp_path, str(build(tmp_path, mpi.compiler))))
    shell(
        "sbatch -N2 -n4 -o out -e err job.sh", f"{launch} -n 2 {command}", **variables_of(mpi.name)
    )
    try:
        waiting_ranks(tmp_path, 2)
        agents = [each.process.pid for each in cluster.agents]
        guards = guards_below(*agents)
        # Only guards and the nodes' channels listen, and both are Python programs.
        assert all(name.startswith("python") for name, _ in listening(*agents))
        if is_on_loopback:
            assert_only_loopback(*agents)
        ports = [port for guard in guards for _, port in ports_of(guard)]
        assert ports
        for port in ports:
            assert_dropped("127.0.0.1", port, uid=NOBODY)
    finally:
        (tmp_path / "go").touch()
    shell("await '[ -z \"$(squeue -h)\" ]'")
    assert (tmp_path / "out").read_text().count("of 2: 1") == 2, (tmp_path / "err").read_text()
