"""What a master logs and exports about ZooKeeper and the other masters."""

import pytest

from master.api.metrics.catalog import PREFIX
from master.api.metrics.ensemble import EnsembleMonitor
from mesos_py.base.address import MasterAddress
from mesos_py.election.zookeeper.members import Member, State

DAY = 86400


def series(monitor, name, label):
    (family,) = (each for each in monitor.families() if each.name == PREFIX + name)
    return {each.labels[label]: each.value for each in family.samples}


def test_master_without_zookeeper_exports_no_series():
    assert not any(each.samples for each in EnsembleMonitor().families())


@pytest.mark.parametrize(
    ("elections", "absent"),
    [
        ("abc ac", "b"),
        ("abc ac abc", ""),
        ("abc ac acd", ""),
        ("abc ac a ad", "c"),
        ("abc a ab", "c"),
    ],
)
def test_master_is_absent_until_it_returns_or_is_replaced(elections, absent):
    monitor = EnsembleMonitor()
    for hosts in elections.split():
        monitor.record_candidates([MasterAddress(host, 1) for host in hosts])
    expected = {f"{host}:1": host in hosts for host in hosts + absent}
    assert series(monitor, "election_candidate", "master") == expected


def test_gauges_omit_what_a_probe_did_not_learn():
    monitor = EnsembleMonitor()
    members = [Member("a", State.LEADER, "3.8.0", DAY), Member("b", State.CLOSED), Member("c")]
    monitor.record_members(members, 0)
    assert series(monitor, "zookeeper_server_up", "server") == {"a": 1, "b": 0}
    assert series(monitor, "zookeeper_server_unsafe_version", "server") == {"a": 1}
    assert series(monitor, "zookeeper_server_certificate_expiry_seconds", "server") == {"a": DAY}


def test_log_reports_a_failure_once_and_lasting_risks_daily(caplog):
    caplog.set_level("WARNING", "mesos_py")
    monitor = EnsembleMonitor()
    members = [
        Member("old", State.LEADER, "3.8.0", 9 * DAY),
        Member("down", State.UNREACHABLE),
        Member("healthy", State.FOLLOWER, "3.9.4", 45 * DAY),
    ]
    for now_s in (0, 15, DAY):
        monitor.record_members(members, now_s)
    texts = ("failed its check", "can lose committed writes", "expires soon", "healthy")
    assert [caplog.text.count(each) for each in texts] == [1, 2, 2, 0]
