"""Front-end processes with real masters, agents and signals."""

import select
import signal
import socket

import psutil
import pytest

from master.api.http2 import frames
from mesos_py import Unauthenticated
from mesos_py.model.task_states import TASK_DROPPED, TASK_FINISHED, TASK_KILLED
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, pid_of
from tests.kit.local import LIMIT_S
from tests.kit.master.http2 import beginning
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import gone, until

ALWAYS = {"front_end_processes": "1", "front_end_threshold": "0"}


def front_ends(cluster):
    children = psutil.Process(cluster.master.process.pid).children()
    return [each for each in children if "master.api.frontend" in each.cmdline()]


def suspend(process):
    process.suspend()
    until(lambda: process.status() == psutil.STATUS_STOPPED)


def test_crash_loses_no_task_or_update_even_without_a_failover_timeout(tmp_path):
    with Cluster(tmp_path, **ALWAYS) as cluster:
        cluster.start_agent()
        with Framework(cluster.address, failover_s=0) as framework:
            lasting = framework.run("exec sleep 600")
            ending = framework.run(f"until [ -e {tmp_path}/end ]; do sleep 0.05; done")
            (front_end,) = front_ends(cluster)
            suspend(front_end)
            (tmp_path / "end").touch()
            until(lambda: gone(pid_of(ending)))
            front_end.kill()
            framework.wait_for("reregistered")
            framework.status(ending.task_id.value, TASK_FINISHED)
            assert not gone(pid_of(lasting))
            framework.driver.kill_task(lasting.task_id.value)
            framework.status(lasting.task_id.value, TASK_KILLED)
        until(lambda: "it got signal 9" in cluster.master.log)
        assert len(front_ends(cluster)) == 1


def test_crash_repeats_an_undelivered_kill_and_reports_an_undelivered_launch(tmp_path):
    flags = {**ALWAYS, "front_end_threshold": "1"}
    # The scheduler connects first, so only the agent uses the front end.
    with Cluster(tmp_path, **flags) as cluster, Framework(cluster.address) as framework:
        assert not front_ends(cluster)
        cluster.start_agent()
        killed = framework.run("exec sleep 600").task_id.value
        (front_end,) = front_ends(cluster)
        suspend(front_end)
        framework.driver.kill_task(killed)
        launched = framework.launch("true")
        # The master offers the rest of the agent once it has handled both calls.
        framework.offer()
        front_end.kill()
        framework.status(killed, TASK_KILLED)
        framework.status(launched, TASK_DROPPED)


def test_front_end_ignores_sigterm_and_exits_with_a_killed_master(tmp_path):
    with Cluster(tmp_path, **ALWAYS) as cluster:
        cluster.operator.agents()
        (front_end,) = front_ends(cluster)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            front_end.send_signal(number)
        cluster.operator.agents()
        assert front_ends(cluster) == [front_end]
        cluster.master.kill()
        until(lambda: gone(front_end.pid))


def test_revocation_audit_and_metrics_cover_tls_connections_in_front_ends(tmp_path):
    with SecureCluster(tmp_path, **ALWAYS) as cluster:
        with Framework(cluster.address, driver={"identity": cluster.identity("bob")}) as framework:
            cluster.authority.revoke("bob")
            assert isinstance(framework.failure(), Unauthenticated)
        with socket.create_connection(("127.0.0.1", cluster.master.port)) as plain:
            plain.sendall(beginning())
            cluster.audit(outcome="denied", peer=f"127.0.0.1:{plain.getsockname()[1]}")
        _, page = request(cluster.identity("admin"), cluster.http_port, "/metrics")
        assert b'mesos_py_master_front_end_cpu_seconds_total{process="0"}' in page
        assert b"mesos_py_master_front_end_failures_total 0.0" in page


def test_front_end_serves_the_masters_certificate_after_failed_and_successful_reloads(tmp_path):
    with SecureCluster(tmp_path, **ALWAYS) as cluster:
        context = cluster.identity("admin").ssl_context()

        def served():
            with (
                socket.create_connection(("127.0.0.1", cluster.master.port)) as plain,
                context.wrap_socket(plain, server_hostname="127.0.0.1") as secure,
            ):
                return secure.getpeercert()["serialNumber"]

        renewed = cluster.authority.issue_daemon("master", "renewed", ["127.0.0.1"])
        own = cluster.identity_dir("master")
        (own / "key.pem").write_text("damaged")
        first = served()
        for name in ("cert.pem", "key.pem"):
            (own / name).write_bytes((renewed / name).read_bytes())
        until(lambda: served() != first)
        assert len(front_ends(cluster)) == 1


def test_front_end_answers_no_ping_while_the_master_is_stopped(tmp_path):
    with (
        Cluster(tmp_path, **ALWAYS) as cluster,
        socket.create_connection(("127.0.0.1", cluster.master.port), LIMIT_S) as client,
    ):

        def read_until(expected):
            received = b""
            while expected not in received:
                part = client.recv(4096)
                assert part
                received += part

        client.sendall(beginning() + frames.frame(frames.PING, 0, 0, b"ping one"))
        read_until(b"ping one")
        pauses = cluster.master.log.count("front end paused")
        cluster.master.pause()
        until(lambda: cluster.master.log.count("front end paused") > pauses)
        client.sendall(frames.frame(frames.PING, 0, 0, b"ping two"))
        assert not select.select([client], [], [], 0.2)[0]
        cluster.master.resume()
        read_until(b"ping two")


@pytest.mark.extended
def test_hung_front_end_is_replaced(tmp_path):
    with Cluster(tmp_path, **ALWAYS) as cluster, Framework(cluster.address, failover_s=0) as peer:
        (front_end,) = front_ends(cluster)
        suspend(front_end)
        peer.wait_for("reregistered")
        until(lambda: gone(front_end.pid) and "it did not respond" in cluster.master.log)
