"""How one user's `run` and `mpi run` commands wait for and preempt each other."""

import contextlib
import re
import subprocess
from collections.abc import Iterator

import pytest

from mesos_py import TASK_RUNNING, is_preempted
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until

NEEDS_MPI = pytest.mark.needs("mpiexec.hydra", "bash")
COMMANDS = ["run", "run --together", pytest.param("mpi run", marks=NEEDS_MPI)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    soon = {"revocation_grace": "100ms", "revocation_patience": "100ms"}
    with Cluster(tmp_path_factory.mktemp("priority"), **soon) as cluster:
        cluster.start_agents("a", "b", resources="cpus:1;mem:512;ports:[21000-21009]")
        # Connect here, because a test must not leave a new socket open.
        cluster.operator.tasks()
        yield cluster


@contextlib.contextmanager
def started(cluster, line):
    argv, env = [*MESOS_PY, *line.split()], environment(cluster.address)
    pipes = {"stdin": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    with subprocess.Popen(argv, env=env, text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.terminate()


def running(cluster):
    return {each.task_id.value for each in cluster.operator.tasks() if each.state == TASK_RUNNING}


@contextlib.contextmanager
def filled(cluster, command):
    """Fill both agents, and yield the command's process and the IDs of its tasks."""
    with started(cluster, f"{command} -n 2 sleep 900") as process:
        until(lambda: len(running(cluster)) == 2, LIMIT_S)
        yield process, running(cluster)
    until(lambda: not running(cluster), LIMIT_S)


def preempted(cluster, task_ids):
    tasks = (each for each in cluster.operator.tasks() if each.task_id.value in task_ids)
    return sum(is_preempted(each.statuses[-1]) for each in tasks)


@pytest.mark.parametrize("command", COMMANDS)
def test_second_command_waits_behind_the_first_and_prints_its_expected_start(cluster, command):
    with (
        filled(cluster, "run --time-limit 25m") as (_, first),
        started(cluster, f"{command} -n 2 --timeout {LIMIT_S}s true") as second,
    ):
        line = second.stderr.readline()
        # A single small task would give way to a user who holds less, so it gets no promise.
        start = "is expected to start in" if command == "run" else "starts in at most"
        assert re.search(rf"waiting.*share.*--priority.*{start} 2\d min", line), line
        assert running(cluster) == first


@pytest.mark.parametrize("command", COMMANDS)
def test_higher_priority_preempts_the_users_run_which_then_starts_again(cluster, command):
    with filled(cluster, "run") as (_, first):
        ended = cluster.cli(*command.split(), "--priority", "1", "-n", "1", "true")
        assert ended.code == 0, ended.err
        assert preempted(cluster, first) == 1
        until(lambda: len(running(cluster)) == 2, LIMIT_S)


def test_preemptible_run_yields_to_the_users_next_command(cluster):
    with filled(cluster, "run --preemptible") as (_, first):
        assert cluster.cli("run", "true").code == 0
        assert preempted(cluster, first) == 1


def test_gang_is_preempted_as_a_whole_and_restarts_once_without_a_retry(cluster):
    with filled(cluster, "run --together") as (gang, first):
        assert cluster.cli("run", "--priority", "1", "true").code == 0
        until(lambda: len(running(cluster) - first) == 2, LIMIT_S)
        gang.terminate()
        messages = gang.stderr.read()
        assert (messages.count("Preempted"), messages.count("restarting")) == (1, 1), messages


@NEEDS_MPI
def test_preempted_mpi_job_exits_with_code_4(cluster):
    with filled(cluster, "mpi run") as (job, _):
        assert cluster.cli("run", "--priority", "1", "true").code == 0
        assert (job.wait(LIMIT_S), "revoked" in job.stderr.read()) == (4, True)
