"""MPI programs under srun, and under mpirun in a job."""

import subprocess

import pytest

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


@pytest.fixture(params=["mpich", "openmpi"])
def in_job(request, shell, tmp_path):
    """Return a function that runs a script beside the program `sum`, in a job with two nodes."""
    (tmp_path / "sum.c").write_text(SOURCE)
    subprocess.run([f"mpicc.{request.param}", "-o", "sum", "sum.c"], cwd=tmp_path, check=True)
    variables = {"MPI": request.param, "KIND": "pmi2" if request.param == "mpich" else "pmix"}
    variables |= {"OMPI_ALLOW_RUN_AS_ROOT": "1", "OMPI_ALLOW_RUN_AS_ROOT_CONFIRM": "1"}
    # The agents share a host name, so their ranks must not look for each other's shared memory.
    variables |= {"OMPI_MCA_btl": "self,tcp", "OMPI_MCA_pml": "ob1"}
    variables |= {"OMPI_MCA_mpi_yield_when_idle": "1"}
    code = "sbatch -QW -N2 -n3 -o out -e err job.sh || cat err; cat out"
    return lambda script: shell(code, f"set -eo pipefail\n{script}", **variables)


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
