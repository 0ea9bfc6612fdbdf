"""Schedulers that place their own tasks get them from a cluster that another role fills."""

import subprocess
from collections.abc import Iterator

import pytest

from mesos_py import TASK_RUNNING
from tests.kit.cluster import Cluster
from tests.kit.flow.service import Service
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until

CPUS = 4


@pytest.fixture(scope="module")
def idle_cluster(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("full"), revocation_grace="1s") as cluster:
        cluster.start_agent("a", f"cpus:{CPUS};mem:2048")
        # Connect here, because a test must not leave a new socket open.
        cluster.operator.tasks()
        yield cluster


@pytest.fixture
def cluster(idle_cluster: Cluster) -> Iterator[Cluster]:
    def count() -> int:
        return sum(task.state == TASK_RUNNING for task in idle_cluster.operator.tasks())

    options = ["-q", "--role", "filler", "--preemptible", "-n", str(CPUS)]
    argv = [*MESOS_PY, "run", *options, "--", "sleep", "900"]
    with subprocess.Popen(argv, env=environment(idle_cluster.address)) as filler:
        try:
            until(lambda: count() == CPUS, LIMIT_S)
            yield idle_cluster
        finally:
            filler.terminate()


@pytest.mark.parametrize(
    "command",
    [
        "run",
        "run --gang",
        pytest.param("mpi run", marks=pytest.mark.needs("mpiexec.hydra", "bash")),
        pytest.param(
            "mpi run --scheduling shared",
            marks=[pytest.mark.needs("mpiexec.hydra", "bash"), pytest.mark.extended],
        ),
        pytest.param("flow run", marks=pytest.mark.extended),
    ],
)
def test_run_commands_start_their_tasks_on_a_cluster_filled_by_another_role(cluster, command):
    ended = cluster.cli(*command.split(), "--role", "late", "-n", "2", "echo", "started")
    assert (ended.code, ended.out.count(b"started")) == (0, 2), ended.err


def test_flow_scheduler_queue_gets_its_share_of_a_full_cluster(cluster, tmp_path):
    with Service(cluster, tmp_path, "--role", "late", "--solver", "ortools") as service:
        assert service.wait(service.submit("true")) == 0


def test_gang_larger_than_the_cluster_exits_with_an_error(idle_cluster):
    ended = idle_cluster.cli("run", "--gang", "-n", str(CPUS + 1), "true")
    assert (ended.code, f"{CPUS} of the gang's" in ended.err) == (4, True), ended.err
