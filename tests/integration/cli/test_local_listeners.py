"""Loopback-only listeners and private logs on `mesos-py local`.

Spark and Torque are slow to start, so their own tests check the same.
"""

import asyncio
import os
import stat
import subprocess
import sys

import pytest

from frameworks.mpi.files import FileServer
from frameworks.webfarm.haproxy.process import Haproxy
from frameworks.webfarm.options import FarmFlags
from tests.kit.listeners import assert_only_loopback, listening
from tests.kit.local import LIMIT_S, Local, environment
from tests.kit.waiting import until
from tests.kit.webfarm.cluster import free_port

DASK = """
from distributed import Client
from frameworks.dask import MesosCluster
with MesosCluster(n_workers=1) as cluster, Client(cluster) as client:
    print(client.submit(sum, [1, 2]).result(), flush=True)
    input()
"""
RDD = """
import os
from frameworks.rdd import SparkContext
with SparkContext(f"mesos://{os.environ['MESOS_PY_MASTER']}") as sc:
    print(sc.parallelize([1, 2], 1).sum(), flush=True)
    input()
"""


@pytest.fixture(scope="module")
def local(tmp_path_factory):
    with Local(tmp_path_factory.mktemp("local"), "--resources", "cpus:2;mem:4096") as cluster:
        yield cluster


def test_daemon_logs_are_readable_only_by_their_owner(local):
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in local.work_dir.glob("*.log")}
    assert modes == {"master.log": 0o600, "agent-1.log": 0o600}


@pytest.mark.parametrize("program", [DASK, RDD], ids=["dask", "rdd"])
def test_a_driver_and_its_workers_listen_only_on_loopback(local, program):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(
        [sys.executable, "-c", program], env=environment(local.master), **pipes
    ) as driver:
        try:
            assert driver.stdout.readline() == b"3\n"
            assert_only_loopback(driver.pid, local.process.pid)
        finally:
            driver.communicate(b"\n", LIMIT_S)


def test_the_mpi_file_server_listens_only_on_loopback(tmp_path):
    server = FileServer([tmp_path])
    server.start("127.0.0.1")
    try:
        assert server._server.socket.getsockname()[0] == "127.0.0.1"
    finally:
        server.close()


@pytest.mark.needs("haproxy", "apache2")
@pytest.mark.parametrize(
    ("options", "running", "address"),
    [([], False, "127.0.0.1"), (["--bind", "*"], False, "0.0.0.0"), ([], True, "0.0.0.0")],
    ids=["default", "all addresses", "adopted"],
)
def test_haproxy_listens_on_loopback_by_default(local, tmp_path, options, running, address):
    port, state = free_port(), ("--state-dir", str(tmp_path))
    earlier = Haproxy(tmp_path, FarmFlags(port=port).front())
    if running:
        asyncio.run(earlier.start())
        (tmp_path / "haproxy.log").chmod(0o644)
    up = ("webfarm", "up", *state, "--port", str(port), *options)
    with local.start(*up) as wrapper:
        try:
            until(lambda: (tmp_path / "status.json").exists() or wrapper.poll() is not None)
            assert wrapper.poll() is None, wrapper.stderr.read()
            found = listening(os.getpid())
            assert {ip for program, ip in found if program == "haproxy"} == {address}
            assert stat.S_IMODE((tmp_path / "haproxy.log").stat().st_mode) == 0o600
        finally:
            local.cli("webfarm", "down", *state)
            wrapper.communicate(timeout=LIMIT_S)
            asyncio.run(earlier.close())
            asyncio.run(earlier.died())
