"""`mesos-py doctor` and the metrics pages on a secure cluster with real faults."""

import datetime
import json
import socket

import pytest

from tests.kit.cluster import LOOPBACK, ON
from tests.kit.metrics import assert_documented
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

LIMITS = {
    "isolation": "disk",
    "cgroups_pids_limit": "100",
    "enforce_container_disk_quota": ON,
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("doctor")
    with SecureCluster(directory) as made:
        made.start_agent("a")
        made.wait_for_agent("a", "connected")
        yield made


def doctor(cluster, *args, **options):
    ended = cluster.cli("doctor", "--json", "--timeout", "90s", *args, **options)
    assert ended.out, ended.err
    return ended.code, json.loads(ended.out)


def checks(rows, status, subject=""):
    return {r["check"] for r in rows if r["status"] == status and r["subject"].startswith(subject)}


def test_healthy_cluster_has_no_problem_or_skipped_check(cluster):
    code, rows = doctor(cluster)
    assert code == 0, rows
    passed = checks(rows, "ok", "agent a")
    assert passed >= {"reachability", "health", "clock", "certificate", "version", "policy"}
    assert passed >= {"accounts", "address", "devices"}
    assert "cgroups" in checks(rows, "warning", "agent a")


def test_secure_cluster_with_default_settings_lacks_limits_and_separate_roles(cluster):
    rows = [r for r in doctor(cluster)[1] if r["check"] == "tenants" and r["subject"] != "agent b"]
    wanted = ("2 tenants share", "no process limit", "disk quotas are not")
    for row, start in zip(rows, wanted, strict=True):
        assert row["status"] == "warning"
        assert row["message"].startswith(start)


def test_tenant_is_told_which_checks_could_not_run(cluster):
    code, rows = doctor(cluster, principal="alice")
    assert code == 5
    assert checks(rows, "skipped", "agent a") == {
        *("cgroups", "disk", "descriptors", "tenants", "address", "devices")
    }
    assert checks(rows, "skipped", "cluster") == {"accounts", "logins", "zookeeper"}
    assert all("sudo mesos-py doctor" in row["fix"] for row in rows if row["status"] == "skipped")
    assert checks(rows, "ok", "agent a") >= {"reachability", "clock", "certificate", "policy"}
    assert "alice" not in (cluster.directory / "a.audit").read_text()


def test_exported_metrics_match_the_reference(cluster):
    for port in (cluster.http_port, cluster.agent_row("a").agent_info.http_port):
        assert_documented(request(cluster.identity("admin"), port, "/metrics")[1])


def test_closed_port_failing_script_and_expiring_certificate_are_problems(cluster):
    with socket.socket() as closed:
        closed.bind((LOOPBACK, 0))
        port = str(closed.getsockname()[1])
        agent = cluster.agent("b", advertise_port=port, health_script="/bin/false", **LIMITS)
        cluster.authority.issue_daemon("agent", "b", ["b"], datetime.timedelta(days=2))
        agent.start()
        try:
            until(lambda: cluster.agent_row("b").problems)
            # Adding an agent edits the ACLs, which each daemon reloads on its own timer.
            until(lambda: all(each.security_policy_current for each in cluster.operator.agents()))
            code, rows = doctor(cluster, "--host", "--work-dir", "new/work")
        finally:
            agent.stop()
    assert code == 1
    assert checks(rows, "problem", "agent b") == {"reachability", "health", "certificate"}
    assert "tenants" in checks(rows, "ok", "agent b")
    assert checks(rows, "problem", "agent a") == set()
    assert [row["check"] for row in rows if row["subject"] == "new/work"] == ["disk"]
