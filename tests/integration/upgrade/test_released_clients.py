"""The command line and the jobs clients of a release work with the current daemons."""

import json
import shutil
import socket
import sys
from contextlib import suppress

import pytest

from tests.compat import live, samples
from tests.compat.upgrading import output_of, releases_since
from tests.kit.cluster import LOOPBACK, Cluster
from tests.kit.waiting import until

pytestmark = pytest.mark.parametrize("version", releases_since("0.3.0"))

SERVICE = """
name = "web"
type = "service"
command = "exec sleep 600"
cpus = 0.1
ports = [{ name = "http", host = 21003 }]
update = { stable_for = "0s" }
"""
HAPROXY = """
global
    stats socket unix@admin.sock level admin
defaults
    timeout client 1m
    timeout connect 1m
    timeout server 1m
frontend front
    bind unix@front.sock
    default_backend web
backend web
    server-template s 2 127.0.0.1:1 disabled
"""


@pytest.fixture
def cluster(tmp_path, release):
    """Return a cluster of the current code whose `cli` is the release's."""
    with Cluster(tmp_path) as cluster:
        cluster.mesos_py = (release.python, "-m", "mesos_py.cli")
        # The HAProxy example resolves the agent's host name.
        cluster.start_agent("a", samples.AGENT_RESOURCES, hostname=LOOPBACK)
        (tmp_path / "web.toml").write_text(SERVICE)
        yield cluster


def test_released_cli_sends_files_and_input_and_reads_results_and_history(cluster):
    (cluster.directory / "first").write_text("uploaded\n")
    name = "copy"
    run = f"run -i --name {name} --role {name} --upload first".split()
    assert (
        output_of(cluster, *run, "cat first - | tee both", input=b"typed\n") == "uploaded\ntyped\n"
    )

    output_of(cluster, "cp", f"{name}:both", name)
    assert (cluster.directory / name).read_text() == "uploaded\ntyped\n"
    rows = json.loads(output_of(cluster, "usage", "--json"))
    assert [row["tasks"] for row in rows if row["role"] == name] == [1]


def test_released_cli_and_job_client_apply_a_service_and_find_its_endpoint(cluster, release):
    output_of(cluster, "job", "apply", "web.toml", "--wait")
    program = (
        "from frameworks.jobs.client import JobClient\n"
        "with JobClient() as client:\n"
        "    print(*(e['port'] for e in client.request('GET', '/endpoints')['endpoints']))"
    )
    assert live.run_python(cluster, release.python, "-c", program) == "21003\n"


@pytest.mark.needs("haproxy")
def test_haproxy_example_from_an_earlier_release_enables_the_service(cluster, release):
    directory = cluster.directory
    live.cli(cluster, f"job apply {directory}/web.toml")
    (directory / "haproxy.cfg").write_text(HAPROXY)
    haproxy = shutil.which("haproxy") or shutil.which("haproxy", path="/usr/sbin:/sbin")
    example = [str(release.source / "examples/haproxy_sync.py"), "web", "http", "admin.sock", "web"]

    def enabled():
        with socket.socket(socket.AF_UNIX) as admin, suppress(OSError):
            admin.connect(str(directory / "admin.sock"))
            admin.sendall(b"show servers state web\n")
            with admin.makefile() as reply:
                header, *rows = [line.split() for line in reply.read().strip().splitlines()[1:]]
            servers = [dict(zip(header[1:], row, strict=True)) for row in rows]
            return [(s["srv_addr"], s["srv_port"]) for s in servers if s["srv_op_state"] == "2"]

    with (
        live.background(cluster, directory / "haproxy.out", haproxy, "-f", "haproxy.cfg"),
        live.background(cluster, directory / "sync.out", sys.executable, *example),
    ):
        until(lambda: enabled() == [(LOOPBACK, "21003")])
