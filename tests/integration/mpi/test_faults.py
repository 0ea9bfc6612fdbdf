"""MPI jobs under daemon failures and insufficient capacity."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.kit.cluster import Cluster
from tests.kit.mpi.jobs import MPICH, RunningJob, end, run
from tests.kit.mpi.programs import build

pytestmark = pytest.mark.needs("mpiexec.hydra", "mpicc.mpich")


@pytest.fixture(scope="module")
def program(tmp_path_factory) -> str:
    return str(build(tmp_path_factory.mktemp("programs"), MPICH.compiler))


@pytest.fixture
def cluster(tmp_path) -> Iterator[Cluster]:
    (tmp_path / "cluster").mkdir()
    with Cluster(tmp_path / "cluster", first_offer_timeout="2s") as cluster:
        cluster.start_agents("a", "b", resources="cpus:4;mem:2048")
        yield cluster


def test_mpi_job_survives_a_master_restart_but_fails_when_an_agent_dies(cluster, program, tmp_path):
    with closing(RunningJob(cluster, MPICH, program, tmp_path)) as parts:
        cluster.restart_master()
        cluster.wait_until(lambda: cluster.operator.frameworks().frameworks)
        with pytest.raises(subprocess.TimeoutExpired):
            parts.wrapper.wait(7)
        cluster.wait_until(
            lambda: [a.state for a in cluster.operator.agents()] == ["connected"] * 2
        )
        larger = cluster.cli("mpi", "run", "-n", "9", program)
        assert larger.code == 5
        assert "needs 9 x (1 CPU, 256 MB); 2 agents have room for 8 when empty" in larger.err
        cluster.agents[1].kill()
        code, err = parts.end()
        assert (code, "agent b" in err) == (4, True), err


# Set MPI_GANGS=50 for the full run.
ROUNDS = int(os.environ.get("MPI_GANGS", "2"))


@pytest.mark.extended
def test_two_mpi_jobs_that_each_need_the_whole_cluster_run_in_turn(cluster, program):
    """Repeat the race, in which each job could hold half of the offers."""
    for _ in range(ROUNDS):
        for ended in end(*(run(cluster, MPICH, "-n", "8", program) for _ in range(2))):
            assert ended.code == 0, ended.err
            assert len(ended.out.splitlines()) == 8


@pytest.mark.extended
def test_mpi_job_succeeds_when_its_offers_expire_during_a_slow_launcher_start(
    cluster, program, tmp_path
):
    """Mimic a starved machine, and check that the launcher runs once for the same agents."""
    slow = tmp_path / "bin" / MPICH.launcher
    slow.parent.mkdir()
    asked = tmp_path / "asked"
    real = shutil.which(MPICH.launcher)
    delay = f'[ "$1" = --version ] || {{ echo again >>{asked}; sleep 3; }}'
    slow.write_text(f'#!/bin/sh\n{delay}\nexec {real} "$@"\n')
    slow.chmod(0o755)
    path = {"PATH": f"{slow.parent}:{os.environ['PATH']}"}
    ended = cluster.cli("mpi", "run", "-n", "8", program, env=path)
    assert (ended.code, len(ended.out.splitlines())) == (0, 8), ended.err
    assert asked.read_text() == "again\n"
