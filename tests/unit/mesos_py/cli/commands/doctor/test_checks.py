"""How `doctor` judges facts and reports the results."""

from dataclasses import replace

import pytest

from mesos_py.cli.commands.doctor.checks import check_cluster, check_host
from mesos_py.cli.commands.doctor.facts import Agent, Cluster, Host, Master, Offset, Probe, Unknown
from mesos_py.cli.commands.doctor.findings import exit_code, report
from mesos_py.v1 import operator_pb2 as op

DAY, GB = 86400, 1 << 30
METRICS = {
    "open_fds": 50,
    "max_fds": 65536,
    "work_dir_size_bytes": 100 * GB,
    "work_dir_free_bytes": 50 * GB,
    "work_dir_inodes": 10**6,
    "work_dir_free_inodes": 10**5,
    "cgroups_isolation": 1,
    "security_policy_version": 3,
}


def probe(ahead_s=0, error_s=0.5, days=300, **metrics):
    return Probe(Offset(ahead_s, error_s), days * DAY, METRICS | metrics)


LEADER = Master("master m1", probe(), "1.0", leading=True)


def agent(seen=LEADER.probe, callback_error="", **fields):
    fields = {"state": "connected", "version": "1.0", "security_policy_current": True, **fields}
    return Agent("agent a", op.Response.GetAgents.Agent(**fields), seen, callback_error)


def judge(*agents, masters=(LEADER,), error=""):
    return list(check_cluster(Cluster(masters, agents, error), "1.0", 0))


def faults(findings):
    assert all(each.fix for each in findings if each.status in ("warning", "problem"))
    return ", ".join(f"{each.check} {each.status}" for each in findings if each.status != "ok")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (agent(), ""),
        (agent(probe(ahead_s=2.9)), ""),
        (agent(probe(ahead_s=4)), "clock warning"),
        (agent(probe(ahead_s=-3600)), "clock problem"),
        (agent(probe(ahead_s=9, error_s=10)), "clock skipped"),
        (agent(probe(days=29)), "certificate warning"),
        (agent(probe(days=6)), "certificate problem"),
        (agent(probe(security_certificate_expiry_seconds=DAY)), "certificate problem"),
        (agent(probe(work_dir_free_bytes=GB)), "disk warning"),
        (agent(probe(work_dir_free_bytes=0)), "disk problem"),
        (agent(probe(work_dir_free_inodes=9)), "disk problem"),
        (agent(probe(work_dir_inodes=0, work_dir_free_inodes=0)), ""),
        (agent(probe(work_dir_free_bytes=float("nan"))), "disk skipped"),
        (agent(probe(max_fds=1024)), "descriptors warning"),
        (agent(probe(open_fds=60000)), "descriptors problem"),
        (agent(probe(cgroups_isolation=0)), "cgroups warning"),
        (agent(probe(security_stale_settings=1)), "policy problem"),
        (agent(security_policy_current=False), "policy problem"),
        (agent(security_policy_current=None), "policy skipped"),
        (agent(security_policy={"problem": "cannot be cached"}), "policy problem"),
        (agent(version="0.1.0"), "health skipped, version warning"),
        (agent(devices=[{"name": "a"}, {"name": "b", "problem": "gone"}]), "devices warning"),
        (agent(version="0.9"), "version warning"),
        (agent(problems=[{"check": "docker"}, {"check": "new"}]), "health problem, health problem"),
        (agent(callback_error="timed out"), "reachability problem"),
        (agent(callback_error=Unknown("no leader")), "reachability skipped"),
        (agent(state="unreachable"), "reachability problem, health skipped, policy skipped"),
        (
            agent(state="unreachable", deactivated=True),
            "reachability warning, health skipped, policy skipped",
        ),
        (agent(replace(probe(), metrics={})), "descriptors skipped, disk skipped, cgroups skipped"),
    ],
)
def test_agent_fault_gives_only_its_own_findings_and_exit_code(given, expected):
    findings = judge(given)
    assert faults(findings) == expected
    assert exit_code(findings) == (1 if "problem" in expected else 5 * ("skipped" in expected))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, ""),
        ({"probe": probe(security_policy_version=2)}, "policy problem"),
        ({"probe": probe(ahead_s=60)}, "clock problem"),
        ({"probe": probe(work_dir_free_bytes=0)}, "disk problem"),
        ({"probe": probe(history_write_failures_total=2)}, "disk warning"),
        ({"version": "0.9"}, "version warning"),
        ({"error": "refused"}, "reachability problem"),
        ({"leading": True}, "reachability problem"),
    ],
)
def test_second_master_is_compared_with_the_leader(changes, expected):
    other = replace(Master("master m2", probe(), "1.0"), **changes)
    assert faults(judge(agent(), masters=[LEADER, other])) == expected


def test_wrong_local_clock_is_not_blamed_on_the_daemons():
    findings = judge(agent(probe(600)), masters=[replace(LEADER, probe=probe(600))])
    assert [each.subject for each in findings if each.status != "ok"] == ["this host"]


def test_no_check_passes_without_a_master():
    assert {each.status for each in judge(masters=[], error="refused")} == {"problem", "skipped"}


@pytest.mark.parametrize(
    ("controllers", "expected"),
    [
        ({"cpu": True, "memory": True}, ""),
        ({"cpu": True}, "cgroups problem"),
        ({"cpu": True, "memory": False}, "cgroups problem"),
        (Unknown("denied"), "cgroups skipped"),
    ],
)
def test_host_needs_writable_cpu_and_memory_controllers(controllers, expected):
    assert faults(list(check_host(Host("/data", METRICS, 65536, controllers)))) == expected


def test_report_of_500_faulty_agents_is_short_unless_verbose():
    findings = judge(*(agent(callback_error=f"error {n}", version="0.9") for n in range(500)))
    text = "\n".join(report(findings, verbose=False))
    assert text.count("\n") < 25
    assert "and 495 more: runs 0.9" in text
    assert "495 more; see --verbose" in text
    assert len(list(report(findings, verbose=True))) > len(findings)


def test_read_only_work_directory_is_a_problem():
    host = Host("/data", METRICS, 65536, {"cpu": True, "memory": True}, read_only=True)
    assert faults(list(check_host(host))) == "disk problem"


def test_missing_image_tools_and_overlayfs_are_warnings_that_name_the_package():
    controllers, tools = {"cpu": True, "memory": True}, {"tini-static": "tini"}
    host = Host("/", METRICS, 65536, controllers, missing_image_tools=tools, has_overlayfs=False)
    findings = list(check_host(host))
    assert faults(findings) == "images warning, images warning"
    assert "`apt-get install tini`" in findings[-2].fix
