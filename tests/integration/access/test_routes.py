"""How a client chooses between a direct connection and the relay."""

import psutil

from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S
from tests.kit.waiting import until


def exec_by(cluster, route):
    return cluster.cli("exec", "1", "echo here", env={"MESOS_PY_RELAY": route})


def test_relay_process_starts_with_the_first_relayed_connection(cluster):
    def has_relay():
        children = psutil.Process(cluster.master.process.pid).children()
        return any("master.relay.process" in each.cmdline() for each in children)

    cluster.cli("run", "-d", "sleep 600")
    until(lambda: exec_by(cluster, "never").out == b"here\n", LIMIT_S)
    assert not has_relay()
    assert exec_by(cluster, "always").out == b"here\n"
    assert has_relay()
    assert "MESOS_PY_RELAY: 'yes'" in exec_by(cluster, "yes").err


def test_client_without_a_route_names_both_failures(tmp_path):
    with Cluster(tmp_path, relay_streams="0") as cluster:
        cluster.start_agent(advertise_http_port="1")
        cluster.cli("run", "-d", "sleep 600")
        both = "Connection refused; through the master: the relay is off"
        until(lambda: both in exec_by(cluster, "").err, LIMIT_S)
