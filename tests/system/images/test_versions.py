"""Image placement, digests and pull waits with real agents."""

import socket

import pytest

from tests.kit.cluster import Cluster
from tests.kit.images import FLAGS, NEEDS
from tests.kit.moving_tag import check_moving_tag
from tests.kit.registry import Registry

pytestmark = pytest.mark.needs(*NEEDS)


def test_gang_runs_the_current_tag_and_retries_while_the_registry_is_down(tmp_path):
    def run(*arguments):
        ended = cluster.cli("run", "--no-prefix", "--image", image, *arguments)
        assert ended.code == 0, ended
        return ended.out.decode().split()

    gang = "--together", "-n", "2", "--per-agent", "1"
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("0-plain")
        cluster.start_agents("a", "b", **FLAGS)
        with Registry() as registry:
            image = registry.push("app", config={"Env": ["CODE=old"]})
            assert run("echo $CODE") == ["old"]
            registry.push("app", config={"Env": ["CODE=new"]})
            assert run(*gang, "echo $CODE") == ["new"] * 2
        assert run(*gang, "--retry", "1", "[ $MESOS_PY_ATTEMPT = 1 ] && echo $CODE") == ["new"] * 2


def test_runc_submission_runs_the_version_that_its_tag_had_when_submitted(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent(**FLAGS)
        check_moving_tag(cluster, lambda function: function())


@pytest.mark.extended
def test_timeout_error_of_run_names_the_stalled_pull(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as silent, Cluster(tmp_path) as cluster:
        cluster.start_agent(**FLAGS)
        image = f"127.0.0.1:{silent.getsockname()[1]}/app"
        ended = cluster.cli("run", "-q", "--timeout", "15s", "--image", image, "true")
        assert "timed out after 15 s; true (on a) is starting: " in ended.err
        assert image in ended.err
