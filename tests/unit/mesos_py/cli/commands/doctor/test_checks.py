"""How `doctor` judges facts and reports the results."""

from dataclasses import replace

import pytest

from mesos_py.base.address import MasterAddress
from mesos_py.cli.commands.doctor.checks import check_cluster, check_host, unusable_identity
from mesos_py.cli.commands.doctor.facts import (
    Agent,
    Candidate,
    Cluster,
    Host,
    LocalMaster,
    Master,
    Offset,
    Probe,
    Unknown,
)
from mesos_py.cli.commands.doctor.findings import exit_code, report
from mesos_py.election.zookeeper.members import Member, State
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.inspection_pb2 import Report, StaleLine

DAY, GB = 86400, 1 << 30
NOT_CONNECTED = "health skipped, policy skipped, address skipped, devices skipped"
PROTECTIONS = {
    "logins_required": "login",
    "default_deny": "default-deny",
    "private_loopback": "--no-private-loopback",
    "container_pids_limit": "--cgroups-pids-limit",
    "disk_quota_enforced": "--enforce-container-disk-quota",
}
METRICS = {
    "open_fds": 50,
    "max_fds": 65536,
    "work_dir_size_bytes": 100 * GB,
    "work_dir_free_bytes": 50 * GB,
    "work_dir_inodes": 10**6,
    "work_dir_free_inodes": 10**5,
    "cgroups_isolation": 1,
    "security_policy_version": 3,
    "default_role_tenants": 1,
    **dict.fromkeys(PROTECTIONS, 1),
}


def probe(ahead_s=0, error_s=0.5, days=300, **metrics):
    return Probe(Offset(ahead_s, error_s), days * DAY, METRICS | metrics)


LEADER = Master("master m1", probe(), "1.0", leading=True)


def agent(seen=LEADER.probe, callback_error="", **fields):
    fields = {"state": "connected", "version": "1.0", "security_policy_current": True, **fields}
    return Agent("agent a", op.Response.GetAgents.Agent(**fields), seen, callback_error)


def judge(*agents, masters=(LEADER,), error="", **facts):
    cluster = Cluster(masters, agents, error, inspection=Report(hosts=[{}]), **facts)
    return list(check_cluster(cluster, "1.0", 0))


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
        (agent(probe(days=44, security_certificate_renewal_failing=0)), ""),
        (agent(probe(days=44, security_certificate_renewal_failing=1)), "certificate warning"),
        (agent(replace(probe(), expires_s=None)), "tenants warning"),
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
        (agent(version="0.0.1"), "version problem"),
        (agent(devices=[{"name": "a"}, {"name": "b", "problem": "gone"}]), "devices problem"),
        (agent(version="0.9"), "version warning"),
        (agent(problems=[{"check": "docker"}, {"check": "new"}]), "health problem, health problem"),
        (agent(callback_error="timed out"), "reachability problem"),
        (agent(callback_error=Unknown("no leader")), "reachability skipped"),
        (agent(deactivated=True), "reachability warning"),
        (agent(state="unreachable"), f"reachability problem, {NOT_CONNECTED}"),
        (agent(state="unreachable", deactivated=True), f"reachability warning, {NOT_CONNECTED}"),
        (
            agent(replace(probe(), metrics={})),
            "descriptors skipped, disk skipped, cgroups skipped, tenants skipped",
        ),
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
        ({"probe": probe(days=6)}, "certificate problem"),
        ({"probe": probe(backup_failing=0, backup_last_success_timestamp_seconds=0)}, ""),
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


@pytest.mark.parametrize(
    ("tool", "advice"), [("tini-static", "EPEL"), ("umoci", "releases"), ("runc", "Docker CE")]
)
def test_host_with_dnf_gets_advice_without_apt(tool, advice):
    host = Host("/", METRICS, 65536, {}, missing_image_tools={tool: tool}, uses_dnf=True)
    fixes = " ".join(each.fix for each in check_host(host))
    assert advice in fixes
    assert "apt-get" not in fixes


@pytest.mark.parametrize(("gauge", "text"), PROTECTIONS.items())
def test_missing_protection_is_named_in_a_warning(gauge, text):
    findings = judge(agent(probe(**{gauge: 0})))
    assert (faults(findings), exit_code(findings)) == ("tenants warning", 0)
    assert text in "".join(report(findings, verbose=False))


def test_report_of_500_unprotected_agents_is_as_long_as_that_of_one():
    bare = agent(replace(probe(**dict.fromkeys(PROTECTIONS, 0)), expires_s=None))
    one, many = (list(report(judge(*[bare] * count), verbose=False)) for count in (1, 500))
    assert len(one) == len(many)


@pytest.mark.parametrize("state", ["connected", "unreachable"])
def test_agent_with_an_expired_certificate_is_only_told_to_renew(state):
    seen = replace(Probe.missing(Unknown("expired")), expires_s=-DAY, expired=True)
    findings = judge(agent(seen, "handshake failed", state=state))
    reachability, certificate = (each for each in findings if each.fix)
    assert reachability.message == "serves an expired certificate"
    assert (certificate.status, certificate.message) == ("problem", "has expired")
    assert "security issue" in certificate.fix


def test_expiring_authority_is_named_instead_of_the_daemons_certificate():
    (found,) = (f for f in judge(agent(replace(probe(days=9), authority="CN=issuer"))) if f.fix)
    assert found.message == "its CA (CN=issuer) expires in 9.0 days"
    assert "security issue" not in found.fix


@pytest.mark.parametrize(
    ("metrics", "expected"),
    [
        ({"registry_suspect": 0, "registry_unused": 0}, ""),
        ({"registry_suspect": 1}, "registry problem"),
        ({"registry_unused": 1}, "registry warning"),
        ({"backup_failing": 1}, "backup problem"),
        ({"backup_failing": 0}, "backup warning"),
        ({"backup_failing": 0, "backup_last_success_timestamp_seconds": -DAY}, ""),
        (
            {"backup_failing": 0, "backup_last_success_timestamp_seconds": -3 * DAY},
            "backup warning",
        ),
        ({"security_certificate_renewal_failing": 1}, "certificate warning"),
        ({"zookeeper_client_certificate_expiry_seconds": DAY}, "certificate problem"),
        ({"default_role_tenants": 2}, "tenants warning"),
        ({"logins_required": 0, "default_deny": 0}, "tenants warning, tenants warning"),
    ],
)
def test_leader_gauge_gives_only_its_own_finding(metrics, expected):
    assert faults(judge(agent(), masters=[replace(LEADER, probe=probe(**metrics))])) == expected


FOLLOWER = Member("z1", State.FOLLOWER, "3.9.4", 300 * DAY)


def masters_that_see(*views):
    """Return one master for each view of z1, in an ensemble whose other two servers are healthy."""
    rest = [replace(FOLLOWER, address=name) for name in ("z2", "z3")]
    return [
        Master(f"master m{n}", replace(probe(), members=[view, *rest]), "1.0", leading=n == 1)
        for n, view in enumerate(views, 1)
    ]


@pytest.mark.parametrize(
    ("member", "expected"),
    [
        (FOLLOWER, ""),
        (replace(FOLLOWER, version="3.9.3"), "zookeeper warning"),
        (replace(FOLLOWER, version=""), "zookeeper skipped"),
        (replace(FOLLOWER, expires_s=20 * DAY), "certificate warning"),
        (replace(FOLLOWER, state=State.STANDALONE), "zookeeper problem"),
        (Member("z1", State.UNREACHABLE), "zookeeper problem"),
        (Member("z1", State.NO_QUORUM), "zookeeper problem"),
        (Member("z1", State.CLOSED), "zookeeper problem"),
        (Member("z1", State.TLS_FAILED), "zookeeper problem"),
        (Member("z1", State.CERTIFICATE_EXPIRED), "zookeeper problem, certificate problem"),
        (Member("z1"), "zookeeper skipped"),
    ],
)
def test_zookeeper_fault_that_three_masters_see_is_reported_once(member, expected):
    assert faults(judge(agent(), masters=masters_that_see(*[member] * 3))) == expected


def test_zookeeper_fault_that_one_master_sees_names_that_master():
    masters = masters_that_see(FOLLOWER, Member("z1", State.UNREACHABLE), Member("z1"))
    (found,) = (each for each in judge(agent(), masters=masters) if each.status != "ok")
    assert found.message == "does not answer (seen from master m2)"


def test_two_masters_beside_three_zookeeper_servers_are_a_warning():
    assert (
        faults(judge(agent(), masters=masters_that_see(FOLLOWER, FOLLOWER)))
        == "reachability warning"
    )


def test_standby_that_answers_but_has_left_the_election_is_a_warning():
    address = MasterAddress("m2", 5060)
    leader = replace(LEADER, probe=replace(probe(), candidates=[Candidate(address, present=False)]))
    standby = Master("master m2", probe(), "1.0", address=address)
    assert faults(judge(agent(), masters=[leader, standby])) == "reachability warning"


@pytest.mark.parametrize(("is_relayed", "expected"), [(True, 5), (False, 1)])
def test_closed_http_port_of_a_standby_is_no_problem_behind_a_firewall(is_relayed, expected):
    leader = replace(LEADER, probe=replace(LEADER.probe, is_relayed=is_relayed))
    standby = Master("master m2", Probe.missing(Unknown("no answer"), "timed out"), "1.0")
    assert exit_code(judge(agent(), masters=(leader, standby))) == expected


def test_leader_below_the_version_floor_is_a_problem():
    found = [e for e in judge(masters=(replace(LEADER, version="0.0.1"),)) if e.check == "version"]
    assert any(e.status == "problem" and "oldest supported" in e.message for e in found)


FULL = LocalMaster({"m1"}, "/var/lib/m", METRICS | {"work_dir_free_bytes": 0})


def without_leader(host="m1", error="refused", **facts):
    """Return the problems that `doctor` finds if the only master does not answer."""
    address, seen = MasterAddress(host, 5060), Probe.missing(Unknown("no answer"))
    master = Master(f"master {host}", seen, error=error, address=address)
    return [e for e in judge(masters=[master], error=error, **facts) if e.status == "problem"]


def test_full_disk_of_a_local_master_that_is_down_replaces_the_other_advice():
    disk, *others = without_leader(local=FULL)
    assert "/var/lib/m is full" in disk.message
    assert ["`disk` check" in each.fix for each in others] == [True, True]


def test_full_local_disk_is_not_blamed_for_a_master_on_another_host():
    assert faults(without_leader("m2", local=FULL)) == "reachability problem, reachability problem"


def test_leader_that_reports_its_full_disk_is_told_to_free_space():
    leader, _ = without_leader(error="the master's disk is full; it serves again")
    assert leader.fix.startswith("Free space")


def test_full_disk_is_named_if_it_keeps_a_login_from_being_renewed():
    disk, identity, *_ = unusable_identity("cannot renew the login", FULL)
    assert (disk.check, disk.status) == ("disk", "problem")
    assert "`disk` check" in identity.fix


def test_outdated_address_of_a_local_master_that_does_not_answer_is_named():
    text = "192.0.2.1 m1 # was 127.0.1.1 before `mesos-py setup`"
    line = StaleLine(name="m1", address="192.0.2.1", text=text)
    found, *_ = without_leader(local=replace(FULL, disk=METRICS, stale_line=line))
    assert "`sudo mesos-py setup hosts m1`" in found.fix


def test_checks_that_need_the_policy_are_reported_as_skipped_without_it():
    findings = judge(agent(), policy=Unknown("denied"))
    assert (faults(findings), exit_code(findings)) == ("logins skipped, accounts skipped", 5)
