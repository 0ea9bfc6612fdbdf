"""The Docker image, and failover of the cluster in deploy/docker-compose.yml."""

import json
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from docker.errors import APIError

from tests.kit.agent import dockerd as kit
from tests.kit.agent import images
from tests.kit.compose import MASTERS, Compose
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*kit.NEEDS, "docker-compose", "java", "iptables")
# Timeout for cluster startup or a leader change, allowing for a busy machine.
LIMIT_S = 90.0
CLIENT = ("run", "--rm", "--no-deps", "-T", "client")
JOB = "until test -e /tmp/go; do sleep 0.2; done; echo done"


@pytest.fixture
def cluster(dockerd: kit.PrivateDockerd, tmp_path: Path) -> Iterator[Compose]:
    with Compose(dockerd, tmp_path) as made:
        yield made
    client = dockerd.client
    assert client.containers(all=True) == []
    # docker-compose leaves behind the anonymous volume of an agent removed by scaling down.
    client.prune_volumes()
    assert not client.volumes()["Volumes"]
    assert {each["Name"] for each in client.networks()} == {"bridge", "host", "none"}


@pytest.mark.extended
def test_docker_image_runs_as_non_root_and_defines_a_health_check(dockerd):
    image = dockerd.client.inspect_image(images.MESOS_PY)["Config"]
    assert image["User"] == "10001:10001"
    assert image["StopSignal"] == "SIGTERM"
    assert image["Healthcheck"]["Test"][0] == "CMD"
    made = dockerd.client.create_container(images.MESOS_PY, ["version"])
    dockerd.client.start(made["Id"])
    ended = dockerd.client.wait(made["Id"])
    printed = dockerd.client.logs(made["Id"]).decode()
    dockerd.client.remove_container(made["Id"], v=True)
    assert (ended["StatusCode"], printed.split()[0]) == (0, "mesos-py"), printed


def numbers(cluster: Compose, master: str) -> dict[str, float]:
    """Return a master's Prometheus metrics, or an empty dict while it is down."""
    (container,) = cluster.containers(master)
    url = "http://127.0.0.1:5052/metrics"
    try:
        _, printed = cluster.inside(container["Id"], "wget", "-q", "-O", "-", url)
    except APIError:
        return {}
    lines = [line for line in printed.splitlines() if line.startswith("mesos_py_master_")]
    values = (line.removeprefix("mesos_py_master_").rsplit(" ", 1) for line in lines)
    return {name: float(value) for name, value in values}


def leader(cluster: Compose) -> str | None:
    """Return the only master that reports itself as the leader, if any."""
    leading = [each for each in MASTERS if numbers(cluster, each).get("leading") == 1]
    assert len(leading) <= 1
    return leading[0] if leading else None


def there_are(cluster: Compose, **wanted: int) -> bool:
    """Return whether the leader's metrics, such as `agents_connected`, have the given values."""
    first = leader(cluster)
    counted = numbers(cluster, first) if first is not None else {}
    return all(counted.get(name) == number for name, number in wanted.items())


def health(cluster: Compose, master: str) -> str:
    (container,) = cluster.containers(master)
    return str(container["State"]["Health"]["Status"])


def test_compose_cluster_job_survives_leader_failover_and_agents_scale_up_and_down(cluster):
    cluster.up(agents=2)
    until(lambda: there_are(cluster, agents_connected=2), LIMIT_S)
    first = leader(cluster)
    assert first is not None

    with cluster.start(*CLIENT, "run", "-n", "3", "--cpus", "1", JOB) as job:
        until(lambda: there_are(cluster, tasks_running=3), LIMIT_S)
        (before,) = cluster.containers(first)
        os.kill(before["State"]["Pid"], signal.SIGKILL)
        until(lambda: leader(cluster) not in (None, first), LIMIT_S)
        until(lambda: there_are(cluster, agents_connected=2, tasks_running=3), LIMIT_S)
        for agent in cluster.containers("agent"):
            assert cluster.inside(agent["Id"], "touch", "/tmp/go") == (0, "")
        printed, errors = job.communicate(timeout=LIMIT_S)
    assert job.returncode == 0, errors
    assert printed.count("| done") == 3

    # The killed master's container restarts as a standby.
    until(lambda: health(cluster, first) == "healthy", LIMIT_S)
    (after,) = cluster.containers(first)
    assert after["RestartCount"] == 1
    assert leader(cluster) not in (None, first)

    cluster.up(agents=3)
    until(lambda: there_are(cluster, agents_connected=3), LIMIT_S)
    cluster.up(agents=1)
    # The agents announced their shutdown, so the master does not wait for them to re-register.
    until(lambda: there_are(cluster, agents=1, agents_connected=1), LIMIT_S)
    assert cluster.run(*CLIENT, "run", "echo still here") == "still here\n"


@pytest.mark.extended
def test_compose_up_builds_the_missing_image_for_both_profiles(dockerd, tmp_path):
    images.make_context(tmp_path / "context", "docker", "network")
    deploy, image = tmp_path / "context" / "deploy", "mesos-py:built"
    for profile, words, client in (
        ("", ("--scale", "agent=1"), "client"),
        ("secure", ("secure-agent1",), "secure-client"),
    ):
        assert not dockerd.client.images(image)
        with Compose(dockerd, tmp_path, profile, deploy=deploy, image=image) as cluster:
            cluster.run("up", "--detach", "--build", *words)
            assert cluster.run("run", "--rm", "-T", client, "run", "echo built") == "built\n"
        # Keep the layers, so that the second build is quick.
        dockerd.client.tag(image, "mesos-py", f"layers{profile}")
        dockerd.client.remove_image(image)


@pytest.mark.extended
def test_secure_compose_profile_runs_a_job_and_keeps_each_key_in_one_container(dockerd, tmp_path):
    cluster = Compose(dockerd, tmp_path, "secure")

    def client(*words: str) -> str:
        return cluster.run("run", "--rm", "-T", "secure-client", *words)

    def connected() -> set[str]:
        rows = json.loads(client("agents", "--json"))
        return {row["hostname"] for row in rows if row["state"] == "connected"}

    with cluster:
        cluster.run("up", "--detach", "--no-build", "secure-agent1", "secure-agent2")
        assert not cluster.containers("master1")
        until(lambda: connected() == {"secure-agent1", "secure-agent2"}, LIMIT_S)
        assert client("run", "echo secure") == "secure\n"

        keys = set()
        services = ("secure-master1", "secure-master2", "secure-agent1", "secure-agent2")
        until(lambda: all(health(cluster, each) == "healthy" for each in services), LIMIT_S)
        for service in services:
            (container,) = cluster.containers(service)
            assert not [each for each in container["Mounts"] if "authority" in each["Name"]]
            code, key = cluster.inside(container["Id"], "cat", "/etc/mesos-py/identity/key.pem")
            assert code == 0
            keys.add(key)
        assert len(keys) == 4

        cluster.run("run", "--rm", "-T", "secure-init", "revoke", "/security", "agent2")
        until(lambda: connected() == {"secure-agent1"}, LIMIT_S)
