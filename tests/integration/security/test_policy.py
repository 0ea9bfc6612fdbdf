"""Applying a policy to daemons whose own policy files are old copies."""

import json
import shutil

import pytest

from mesos_py.operator import OperatorClient
from mesos_py.security.authorization import grants
from tests.kit.cluster import Daemon
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until
from tests.kit.zookeeper import NEEDS, Ensemble


def detach(cluster, daemon):
    """Give a daemon a copy of its directory, as on another host."""
    copy = cluster.directory / f"{daemon.name}-security"
    daemon.flags["security_dir"] = str(shutil.copytree(daemon.flags["security_dir"], copy))
    return daemon


def security(cluster, command, *arguments):
    return cluster.cli("security", command, str(cluster.authority.directory), *arguments)


def policies(cluster):
    rows = json.loads(cluster.cli("agents", "--json").out)
    return [(row["policy"]["version"], row["policy"]["current"]) for row in rows]


def status_of(identity, port):
    return request(identity, port, "/metrics/snapshot")[0]


def test_applied_security_policy_reaches_the_agent_and_survives_restarts(tmp_path):
    cluster = SecureCluster(tmp_path)
    cluster.authority.grant("a", grants.AGENT)
    detach(cluster, cluster.master)
    with cluster:
        agent = detach(cluster, cluster.agent("a", registration_backoff="100ms"))
        agent.start()
        port = cluster.wait_for_agent("a", "connected").agent_info.http_port
        assert policies(cluster) == [(0, True)]

        added = security(cluster, "issue", "user", "carol", "--metrics", "--apply")
        assert (added.code, b"version 1" in added.out) == (0, True), added
        carol = cluster.identity("carol")
        assert [status_of(carol, each) for each in (cluster.http_port, port)] == [200, 200]

        assert security(cluster, "revoke", "carol", "--apply").code == 0
        assert [status_of(carol, each) for each in (cluster.http_port, port)] == [401, 401]
        assert cluster.audit(action="apply_security_policy", principal="admin")
        assert cluster.cli("security", "status", principal="alice").code == 1

        cluster.master.pause()
        agent.kill()
        agent.flags["http_port"] = str(port)
        agent.launch()
        until(lambda: "agent up" in agent.log.rpartition("security policy installed")[2])
        assert status_of(carol, port) == 401
        cluster.master.resume()
        cluster.restart_master()
        cluster.wait_for_agent("a", "connected")
        assert policies(cluster) == [(2, True)]
        assert status_of(carol, cluster.http_port) == 401
        assert cluster.cli("security", "status").code == 0

        agent.pause()
        late = security(cluster, "revoke", "bob", "--apply", "--wait", "1s")
        assert (late.code, "2 (outdated)" in late.err) == (5, True), late
        assert cluster.cli("security", "status").code == 1
        agent.resume()
        until(lambda: policies(cluster) == [(3, True)])


def test_outdated_security_policy_cannot_be_applied_until_the_current_one_is_fetched(tmp_path):
    cluster = SecureCluster(tmp_path)
    detach(cluster, cluster.master)
    with cluster:
        assert security(cluster, "issue", "user", "ops", "--admin", "--token", "--apply").code == 0
        ops = cluster.identity("ops")
        old = str(shutil.copytree(cluster.authority.directory, tmp_path / "old", symlinks=True))
        assert security(cluster, "revoke", "ops", "--apply").code == 0

        refused = cluster.cli("security", "remove-rights", old, "bob", "--apply")
        assert (refused.code, "that this directory lacks" in refused.err) == (1, True), refused
        assert "acls.json.old" in cluster.cli("security", "fetch", old).err
        assert cluster.cli("security", "remove-rights", old, "bob", "--apply").code == 0
        assert status_of(ops, cluster.http_port) == 401
        assert security(cluster, "apply").code == 1


def test_agent_with_differing_policy_files_is_reported_as_outdated(tmp_path):
    cluster = SecureCluster(tmp_path)
    with cluster:
        agent = detach(cluster, cluster.agent("a"))
        cluster.authority.revoke("bob")
        agent.start()
        cluster.wait_for_agent("a", "connected")
        until(lambda: b"files (differ)" in cluster.cli("agents").out)
        assert cluster.metrics()["master/agents_outdated_policy"] == 1


@pytest.mark.needs(*NEEDS)
def test_standby_master_enforces_the_security_policy_before_and_after_taking_over(tmp_path):
    cluster = SecureCluster(tmp_path, zk_session_timeout="4s")
    zookeeper = Ensemble(tmp_path / "zookeeper")
    cluster.others = lambda: {server.pid for server in zookeeper.servers if server.alive}
    port_file = tmp_path / "standby.http"
    with zookeeper:
        cluster.master.flags["zk"] = zookeeper.url("/mesos")
        flags = {"http_port_file": str(port_file), "zk_session_timeout": "4s"}
        flags |= {name: cluster.master.flags[name] for name in ("zk", "security_dir")}
        standby = detach(cluster, Daemon("master", "standby", tmp_path, flags))
        cluster.masters.append(standby)
        with cluster:
            cluster.operator.version()
            standby.start()
            port = int(port_file.read_text())
            assert security(cluster, "issue", "user", "carol", "--metrics", "--apply").code == 0
            until(lambda: status_of(cluster.identity("carol"), port) == 200)
            cluster.master.stop()
            with OperatorClient(
                zookeeper.url("/mesos"),
                election_timeout_s=LIMIT_S,
                identity=cluster.identity("admin"),
            ) as client:
                assert client.security_policy().leader.version == 1
