"""`mesos-py doctor` on two masters whose ZooKeeper has its own CA and a stopped server."""

import json
import socket

import pytest

from tests.kit import pki
from tests.kit.cluster import LOOPBACK, Daemon
from tests.kit.metrics import assert_documented
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS, Ensemble

pytestmark = pytest.mark.needs(*NEEDS)


def wait_for_report(cluster, master, *wanted):
    """Run `doctor` until it reports each (subject, status, start of message)."""

    def is_reported():
        ended = cluster.cli("doctor", "--json", "--timeout", "60s", "--master", master)
        assert "Connection dropped" not in ended.err
        rows = json.loads(ended.out)
        lines = [f"{row['subject']} {row['status']} {row['message']}" for row in rows]
        return all(any(line.startswith(" ".join(each)) for line in lines) for each in wanted)

    until(is_reported)


def test_doctor_reports_zookeeper_faults_and_an_absent_standby(tmp_path):
    root = pki.issue("zookeeper-ca", ca=True)
    served = pki.write_identity(tmp_path / "server", [root], pki.issue("zk", root, days=20))
    client = pki.write_identity(tmp_path / "client", [root], pki.issue("master", root, days=3))
    (directory := tmp_path / "cluster").mkdir()
    with socket.socket() as closed, Ensemble(tmp_path / "zk", identity=served) as ensemble:
        closed.bind((LOOPBACK, 0))
        up = f"{LOOPBACK}:{ensemble.servers[0].tls_port}"
        down = f"{LOOPBACK}:{closed.getsockname()[1]}"
        url = f"zk+tls://user:password@{up},{down}/mesos?identity={client}"
        with SecureCluster(directory, zk=url, zk_session_timeout="30s") as cluster:
            until(lambda: "elected" in cluster.master.log)
            flags = cluster.master.flags | {"port": "0", "http_port_file": str(directory / "http")}
            flags["allocator"] = "lottery"
            cluster.masters.append(second := Daemon("master", "second", directory, flags))
            name = f"master {LOOPBACK}:{second.start().port}"

            def page():
                return request(cluster.identity("admin"), cluster.http_port, "/metrics")[1]

            until(lambda: page().count(b"election_candidate{") == 2)
            assert_documented(page())
            wait_for_report(
                cluster,
                cluster.address,
                (f"zookeeper {down}", "problem", "does not answer"),
                (f"zookeeper {up}", "warning", "expires in 20.0 days"),
                (name, "warning", "--allocator is 'lottery'"),
                (name, "problem", "its identity for ZooKeeper expires in 3.0 days"),
            )
            # The standby's flags say port 0, so only the election has its HTTP port.
            listed = f"{cluster.address},{LOOPBACK}:{second.port}"
            wait_for_report(cluster, listed, (name, "ok", "expires in"))
            second.stop()
            wait_for_report(
                cluster,
                url,
                (name, "problem", "has left the election"),
                ("this identity for ZooKeeper", "problem", "expires in 3.0 days"),
            )
