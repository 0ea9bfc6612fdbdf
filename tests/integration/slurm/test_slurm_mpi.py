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
WAITING = r"""
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>
int main() {
    MPI_Init(0, 0);
    MPI_Barrier(MPI_COMM_WORLD);
    puts("ready");
    fflush(stdout);
    while (access("go", F_OK)) usleep(50000);
    return MPI_Finalize();
}
"""
# Puts the launcher and its daemons in a directory that is not on the job's PATH.
MAKE_ENV = "mkdir -p env/bin; ln -s $(command -v $LAUNCHER hydra_pmi_proxy orted prted) env/bin"
pytestmark = pytest.mark.needs("mpicc.mpich", "mpicc.openmpi")


def variables_of(mpi):
    variables = {"MPI": mpi, "KIND": "pmi2" if mpi == "mpich" else "pmix"}
    variables["LAUNCHER"] = f"mpirun.{mpi}"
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


@pytest.mark.extended_except("mpich")
def test_hidden_program_fails_with_a_remedy_that_works(in_job):
    assert in_job("""
    echo ./sum > wrapper
    srun sh wrapper &> log || grep -c -- --mpi=$KIND log
    srun --mpi=$KIND sh wrapper | sort | xargs
    srun ./sum abort >&2 || echo aborted
    """) == ["1", "0/3 1/3 2/3", "aborted"]


@pytest.mark.extended_except("-N2", "$LAUNCHER-False-openmpi")
@pytest.mark.needs("root")
@pytest.mark.parametrize("mpi", [MPICH, OPENMPI], ids=lambda mpi: mpi.name)
@pytest.mark.parametrize(
    ("launch", "is_on_loopback"),
    [
        ("srun --mpi=$KIND -N1", True),
        ("srun --mpi=$KIND -N2", False),
        ("mpirun.$MPI", False),
        # As after `conda activate`.
        ("PATH=$PWD/env/bin:$PATH; mpirun.$MPI", False),
        ("$PWD/env/bin/mpirun.$MPI", False),
        # The script does not name these launchers.
        ("$LAUNCHER", False),
        ("mesos-py mpi guard env/bin/$LAUNCHER", False),
    ],
)
def test_launchers_in_a_job_refuse_another_account(
    cluster, shell, tmp_path, mpi, launch, is_on_loopback
):
    command = shlex.join(gated(tmp_path, str(build(tmp_path, mpi.compiler))))
    script = f"{launch} -n 2 {command}"
    shell(f"{MAKE_ENV}; sbatch -N2 -n4 -o out -e err job.sh", script, **variables_of(mpi.name))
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


@pytest.mark.extended_except("sbatch")
@pytest.mark.parametrize("mpi", ["mpich", "openmpi"])
@pytest.mark.parametrize("start", ["sbatch -QW job.sh", "srun bash job.sh", "salloc bash job.sh"])
def test_launcher_runs_under_a_guard_or_refuses_with_a_remedy_that_works(shell, mpi, start):
    script = """
    exec > out 2> err
    is_guarded() { "$@" -n 1 grep -c '^NoNewPrivs:.1' /proc/self/status; }
    grep -c '^NoNewPrivs:.1' /proc/self/status
    is_guarded $LAUNCHER
    is_guarded env/bin/$LAUNCHER &> log || grep -q "put 'mesos-py mpi guard'" log && echo refused
    is_guarded mesos-py mpi guard env/bin/$LAUNCHER
    """
    found = shell(f"{MAKE_ENV}; {start}; cat out", script, **variables_of(mpi))
    assert found == ["0", "1", "refused", "1"]


@pytest.mark.parametrize("option", ["routed direct", "plm isolated"])
def test_open_mpi_without_a_guard_refuses_although_an_option_chooses_a_component(shell, option):
    script = f"env/bin/$LAUNCHER --mca {option} -n 1 touch ran"
    code = f"{MAKE_ENV}; sbatch -QW -o out job.sh || grep -q 'mesos-py mpi guard' out; ls"
    assert shell(code, script, **variables_of("openmpi")) == ["env", "job.sh", "out"]


@pytest.mark.parametrize("start", ["sbatch -QW job.sh", "srun bash job.sh", "salloc bash job.sh"])
def test_script_that_names_a_launcher_may_find_it_anywhere(shell, start):
    script = "env/bin/mpirun.mpich -n 1 grep -c '^NoNewPrivs:.1' /proc/self/status > out"
    assert shell(f"{MAKE_ENV}; {start}; cat out", script, **variables_of("mpich")) == ["1"]


@pytest.mark.parametrize(
    ("flag", "script"), [("--batch", ": mpirun; . count.sh"), ("", "srun bash count.sh")]
)
def test_guarded_script_gets_a_signal_once(shell, tmp_path, flag, script):
    (tmp_path / "count.sh").write_text("""#!/bin/bash
    trap 'echo signalled' USR1; trap 'exit 0' USR2; : mpirun
    touch ready; while :; do sleep 0.05 & wait; done
    """)
    assert shell(
        f"""
        job=$(sbatch --parsable -o out job.sh); await 'test -e ready'
        scancel {flag} -s USR1 $job; await 'grep signalled out'
        scancel {flag} -s USR2 $job; await '[ -z "$(squeue -h)" ]'
        grep -c signalled out; sacct -nXPj $job -o state
        """,
        script,
    ) == ["1", "COMPLETED"]


@pytest.mark.parametrize("mpi", [MPICH, OPENMPI], ids=lambda mpi: mpi.name)
@pytest.mark.parametrize("launch", ["", "mpirun.$MPI -n 2"], ids=["alone", "mpirun"])
def test_no_daemon_of_mpi_listens_in_a_job_on_one_node(cluster, shell, tmp_path, mpi, launch):
    (tmp_path / "wait.c").write_text(WAITING)
    subprocess.run([mpi.compiler, "-o", "wait", "wait.c"], cwd=tmp_path, check=True)
    variables = {k: v for k, v in variables_of(mpi.name).items() if k != "OMPI_MCA_btl"}
    try:
        code = "sbatch -N1 -n2 -o out job.sh; await 'grep ready out'"
        shell(code, f"{launch} ./wait", **variables)
        agents = [each.process.pid for each in cluster.agents]
        names = {name for name, _ in listening(*agents) if not name.startswith("python")}
        # A program that starts without a launcher chooses its own ports.
        assert names <= (set() if launch else {"wait"})
        assert len(guards_below(*agents)) == bool(launch)
    finally:
        (tmp_path / "go").touch()
    shell("await '[ -z \"$(squeue -h)\" ]'")


@pytest.mark.parametrize("launcher", ["mpirun.$MPI", "/usr/bin/mpirun.$MPI"])
def test_ranks_on_one_node_get_no_tcp_while_the_guard_is_off(shell, launcher):
    variables = {k: v for k, v in variables_of(MPICH.name).items() if k != "UCX_TLS"}
    code = "MESOS_PY_MPI_PEERS='*' sbatch -W -N1 -o out job.sh >/dev/null; cat out"
    assert shell(code, f"{launcher} -n 1 printenv UCX_TLS", **variables) == ["^tcp"]
