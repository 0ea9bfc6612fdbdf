"""A service under load while its agents are drained and taken down, with real processes."""

import sys
import threading
import urllib.request
from collections import Counter

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster

SERVICE = {
    "name": "web",
    "type": "service",
    "command": f"exec {sys.executable} -m http.server --bind 127.0.0.1 $PORT",
    "instances": 2,
    "cpus": 0.1,
    "ports": [{"name": "http"}],
    "health": {"http": "/", "interval": "1s", "timeout": "60s", "grace": "60s"},
    "drain": "2s",
    "update": {"stable_for": "0s"},
}


class Users(threading.Thread):
    """Clients that look the service up, and send a request to each of its endpoints."""

    def __init__(self, address):
        super().__init__()
        self._address, self.done = address, threading.Event()
        self.answers, self.failures = Counter(), []

    def run(self):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with JobClient(self._address) as client:
            while not self.done.wait(0.02):
                if len(listed := endpoints(client)) < SERVICE["instances"]:
                    self.failures.append(f"only {listed} are listed")
                for each in listed:
                    try:
                        opener.open(f"http://127.0.0.1:{each['port']}/", timeout=60).close()
                        self.answers[each["host"]] += 1
                    except OSError as error:
                        # On a busy machine, this thread's lookup may be older than `drain`.
                        if each in endpoints(client):
                            self.failures.append(f"{each}: {error}")


def endpoints(client):
    return client.request("GET", "/endpoints")["endpoints"]


def test_drain_and_maintenance_start_lose_no_request(tmp_path):
    with Cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        cluster.start_agent("a", resources="cpus:2;mem:1024;ports:[24300-24349]")
        client.request("POST", "/jobs", body={"job": SERVICE})
        cluster.wait_until(lambda: len(endpoints(client)) == 2)
        second = cluster.start_agent("b", resources="cpus:2;mem:1024;ports:[24350-24399]")
        users = Users(cluster.address)
        users.start()
        try:
            cluster.wait_until(lambda: users.answers["a"])
            drain = cluster.cli("drain", "a", "--wait")
            assert (drain.code, "2 service instances to move: web of" in drain.err) == (0, True), (
                drain
            )
            assert [each["host"] for each in endpoints(client)] == ["b", "b"]

            assert cluster.cli("reactivate", "a").code == 0
            assert cluster.cli("maintenance", "schedule", "--machine", "b").code == 0
            assert cluster.cli("maintenance", "start", "b").code == 0
            assert [each["host"] for each in endpoints(client)] == ["a", "a"]
            assert (second.wait(), users.is_alive()) == (1, True)
        finally:
            users.done.set()
            users.join()
        assert (users.failures, users.answers.keys()) == ([], {"a", "b"})
        assert client.request("GET", "/jobs/web")["failures"] == 0
