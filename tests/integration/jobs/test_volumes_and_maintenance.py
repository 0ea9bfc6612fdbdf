"""Services with persistent volumes and scheduled maintenance, on real agents."""

import pytest

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster


@pytest.fixture
def site(tmp_path):
    with Cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        cluster.start_agents("a", "b", resources="cpus:2;mem:512;disk:100")
        yield cluster, client


def run(cluster, *arguments):
    ended = cluster.cli(*arguments)
    assert ended.code == 0, ended


def apply(client, **fields):
    job = {"name": "s", "type": "service", "update": {"stable_for": "0s"}, **fields}
    client.request("POST", "/jobs", body={"job": job})


def hosts(client):
    return [each["host"] for each in client.request("GET", "/jobs/s")["tasks"] if each["ready"]]


def test_instances_keep_their_volumes_across_an_update(site, tmp_path):
    cluster, client = site
    for index, host in enumerate("ba"):
        run(cluster, "reserve", host, "disk:10", "--role=db")
        options = "--role=db", "--disk=10", f"--id=db-{index}", "--path=data"
        run(cluster, "volume", "create", host, *options)
    for path in ("data", "moved"):
        copy = f"cp {path}/log copy; mv copy {tmp_path}/{path}$MESOS_PY_INSTANCE"
        command = f"echo $MESOS_PY_INSTANCE >>{path}/log; {copy}; exec sleep 600"
        volume = {"id": "db-{index}", "path": path}
        apply(client, role="db", instances=2, volume=volume, command=command)
        cluster.wait_until(lambda path=path: len(list(tmp_path.glob(f"{path}?"))) == 2)
    assert [(tmp_path / f"moved{index}").read_text() for index in (0, 1)] == ["0\n0\n", "1\n1\n"]
    cluster.wait_until(lambda: hosts(client) == ["b", "a"])


def test_scheduled_maintenance_moves_the_only_instance_without_a_gap(site):
    cluster, client = site
    apply(client, command="exec sleep 600")
    cluster.wait_until(lambda: hosts(client))
    (first,) = hosts(client)
    run(cluster, "maintenance", "schedule", "--machine", first, "--start=+1h", "--duration=1h")

    def has_moved():
        ready = hosts(client)
        assert ready
        return first not in ready

    cluster.wait_until(has_moved)
