"""The two documented ways in which an ordinary user's job serves on port 443."""

import contextlib
import socket
from pathlib import Path

import pytest

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")

SERVE = """
import os, socket, sys
listening = socket.create_server(("", int(sys.argv[1])))
while True:
    listening.accept()[0].sendall(str(os.getuid()).encode())
"""


@pytest.mark.parametrize("container", [0, 8443])
def test_job_of_an_ordinary_user_serves_on_port_443(here, tmp_path, container):
    def ask():
        with contextlib.suppress(OSError), socket.create_connection((here.address, 443), 2) as peer:
            return peer.recv(10)

    if not container:
        # The setting belongs to the network namespace of `here`.
        Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").write_text("443")
    job = {
        "name": "front",
        "type": "service",
        "user": "nobody",
        "command": ["python3", "-c", SERVE, str(container or 443)],
        "ports": [{"name": "https", "host": 443, "container": container}],
    }
    with Cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        resources = "cpus:2;mem:2048;ports:[443-443,31000-32000]"
        cluster.start_agent("a", resources, isolation="network")
        client.request("POST", "/jobs", body={"job": job})

        until(lambda: here.outside(ask) == b"65534")
