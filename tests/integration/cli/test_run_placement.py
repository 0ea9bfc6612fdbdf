"""Packing, topology and pausing of `mesos-py run` on real daemons."""

import contextlib
import subprocess
from collections.abc import Iterator

import pytest

from mesos_py import TASK_RUNNING
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until

PORTS = "mem:1024;ports:[21000-21009]"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("placement")) as cluster:
        agents = {"a": (3, "large"), "b": (1, "small"), "c": (1, "small")}
        launched = [
            cluster.agent(name, f"cpus:{cpus};{PORTS}", attributes=f"rack:{rack}").launch()
            for name, (cpus, rack) in agents.items()
        ]
        for agent in launched:
            agent.ready()
        # Connect here, because a test must not leave a new socket open.
        cluster.operator.tasks()
        yield cluster


def running(cluster):
    return [each for each in cluster.operator.tasks() if each.state == TASK_RUNNING]


@contextlib.contextmanager
def started(cluster, count, line):
    """Start a command, and yield its process once `count` tasks run in the cluster."""
    before = len(running(cluster))
    argv, env = [*MESOS_PY, "run", *line.split()], environment(cluster.address)
    pipes = {"stdin": subprocess.DEVNULL, "stderr": subprocess.PIPE}
    with subprocess.Popen(argv, env=env, text=True, **pipes) as process:
        try:
            until(lambda: len(running(cluster)) == count, LIMIT_S)
            yield process
        finally:
            process.terminate()
    until(lambda: len(running(cluster)) == before, LIMIT_S)


def test_separate_commands_are_packed_and_leave_the_large_agent_whole(cluster):
    with (
        started(cluster, 1, "--cpus 0.5 sleep 900"),
        started(cluster, 2, "--cpus 0.5 sleep 900"),
    ):
        [agent_id] = {each.agent_id.value for each in running(cluster)}
        assert agent_id != cluster.agent_id("a")
        assert cluster.cli("run", "--cpus", "3", "true").code == 0


def test_gang_runs_on_the_tightest_rack_that_holds_it(cluster):
    gang = "run", "--together", "--same", "rack", "--no-prefix"

    ended = cluster.cli(*gang, "-n", "2", "echo $MESOS_PY_HOST")
    assert (ended.code, sorted(ended.out.split())) == (0, [b"b", b"c"]), ended

    ended = cluster.cli(*gang, "-n", "4", "true")
    assert (ended.code, "at most 3 of the gang's 4 instances fit with one 'rack'" in ended.err) == (
        4,
        True,
    ), ended


def test_limited_command_pauses_another_users_tasks_and_none_restarts(tmp_path):
    # Two roles stand in for two users, because another Unix user would require root.
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", "cpus:2;mem:512")
        long = "--role long --name long -n 2 sleep 900"
        with started(cluster, 2, long) as process:
            before = {each.task_id.value for each in running(cluster)}

            ended = cluster.cli("run", "--role", "short", "--time-limit", "10m", "echo done")

            assert (ended.code, ended.out) == (0, b"done\n"), ended
            assert "lends its CPUs for short work" in process.stderr.readline()
            assert "has its CPUs back" in process.stderr.readline()
            assert {each.task_id.value for each in running(cluster)} == before
            assert not any(each.pause.paused for each in running(cluster))
