"""Real Spark applications on clusters of their own."""

import contextlib
import http.client
import re
import signal
import socket
import struct

import psutil
import pytest

from mesos_py import Resources
from mesos_py.base.local_hosts import local_hostname
from tests.kit.cluster import Cluster
from tests.kit.engines import filled
from tests.kit.listeners import assert_only_loopback, ports_of
from tests.kit.spark.commands import JOB, LIMIT_S, QUICK, finish, spark, started
from tests.kit.waiting import until
from tests.kit.workers import kill_agent, resources, workers

pytestmark = pytest.mark.needs("java")


def answer_to_a_request(address):
    # A frame's length, the type RpcRequest, a request ID, and the body with its length.
    request = struct.pack(">qbqi4s", 25, 3, 1, 4, b"none")
    with socket.create_connection(address, LIMIT_S) as peer:
        peer.sendall(request)
        return peer.recv(300)


def serves_a_page(address):
    with (
        contextlib.suppress(OSError, http.client.HTTPException),
        contextlib.closing(http.client.HTTPConnection(*address, timeout=LIMIT_S)) as connection,
    ):
        connection.request("GET", "/")
        return connection.getresponse().status == 200
    return False


def assert_daemons_demand_the_secret(*roots):
    """Assert that the Spark master and both workers refuse a request and show no page."""
    processes = [p for root in roots for p in psutil.Process(root.pid).children(recursive=True)]
    daemons = []
    for each in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            if each.name() == "java" and re.search("deploy.(master|worker)", str(each.cmdline())):
                daemons.append(each)
    assert len(daemons) == 3
    for daemon in daemons:
        # The other port is the web UI.
        assert b"Unknown challenge" in b"".join(map(answer_to_a_request, ports_of(daemon)))
        assert not any(map(serves_a_page, ports_of(daemon)))


def test_spark_sql_job_is_correct_although_an_agent_is_killed(tmp_path):
    with Cluster(tmp_path) as mesos:
        mesos.start_agents(*map(local_hostname, (1, 2, 3)), resources="cpus:1;mem:2048;disk:0")
        with spark(mesos, "submit", *QUICK, "--num-executors", 2, JOB, tmp_path) as submit:
            submit.until(lambda: len(started(tmp_path)) == 2)
            victim, host = min(workers(mesos, "spark").items())
            # The program itself asks for a heap of 600 MB.
            assert resources(mesos, victim) == Resources.of(cpus=1, mem=600 + 384 + 256 + 320)
            assert_only_loopback(submit.process.pid, *(each.process.pid for each in mesos.agents))
            assert_daemons_demand_the_secret(submit.process, *(a.process for a in mesos.agents))

            kill_agent(mesos, host)
            submit.until(lambda: "spark-worker-3" in started(tmp_path))
            finish(submit, tmp_path)
        until(lambda: not mesos.operator.frameworks().frameworks and not mesos.strays())


@pytest.mark.extended
@pytest.mark.parametrize(
    ("program", "options", "code", "message"),
    [
        ("raise SystemExit(7)", [], 7, ""),
        ("SparkContext('local[1]').range(1).count()", [], 0, "did not use the cluster"),
        ("SparkContext().range(1).count()", ["--python", "/no/python"], 1, "/no/python"),
        (
            "SparkContext(conf=SparkConf().set('spark.executor.cores', 2)).range(1).count()",
            [],
            1,
            "do not fit on a worker with 1 cores (--executor-cores)",
        ),
    ],
)
def test_spark_submit_reports_the_exit_code_and_a_diagnostic_for_each_outcome(
    tmp_path, program, options, code, message
):
    script = tmp_path / "job.py"
    script.write_text(f"from pyspark import SparkConf, SparkContext\n{program}\n")
    with Cluster(tmp_path) as mesos:
        mesos.start_agent()
        with spark(mesos, "submit", *QUICK, *options, script) as submit:
            assert submit.wait() == code, submit.output
            assert message in submit.output
        until(lambda: not mesos.operator.frameworks().frameworks and not mesos.strays())


@pytest.mark.extended
def test_sigterm_stops_the_program_and_the_spark_cluster(tmp_path):
    with Cluster(tmp_path) as mesos:
        mesos.start_agent()
        with spark(mesos, "submit", *QUICK, "--num-executors", 1, JOB, tmp_path) as submit:
            submit.until(lambda: started(tmp_path))
            submit.process.terminate()
            assert submit.wait() == 128 + signal.SIGTERM
        until(lambda: not mesos.operator.frameworks().frameworks and not mesos.strays())


@pytest.mark.extended
def test_spark_job_gets_a_worker_on_a_cluster_filled_by_another_role(tmp_path):
    script = tmp_path / "job.py"
    script.write_text("from pyspark import SparkContext\nprint(SparkContext().range(10).sum())\n")
    with Cluster(tmp_path, revocation_grace="1s") as mesos:
        mesos.start_agent("a", "cpus:2;mem:8192;disk:0")
        with filled(mesos, 2), spark(mesos, "submit", *QUICK, "--role", "late", script) as submit:
            assert submit.wait() == 0, submit.output
            assert "45" in submit.output.split()
