"""The findings of the `network` check, and the ports that `setup hosts` asks for."""

import pytest

from mesos_py.base.address import Address
from mesos_py.cli.commands.doctor import network
from mesos_py.cli.commands.doctor.facts import Agent, Cluster, Master, Unknown
from mesos_py.cli.commands.setup.hosts.firewalls import Daemons, needed_ports
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.connectivity_pb2 import Attempt, Firewall, Host, Report
from mesos_py.v1.types_pb2 import AgentInfo, MasterInfo


def attempt(purpose=Attempt.EPHEMERAL_PORT, **fields):
    """Return a connection from gpu1 to gpu2."""
    ends = {"source": "gpu1", "source_ip": "192.0.2.1", "host": "gpu2", "ip": "192.0.2.2"}
    return Attempt(purpose=purpose, **{**ends, "agent_id": "gpu2", "port": 40000, **fields})


def findings(*attempts, inspected=("gpu1", "gpu2"), masters=(), **fields):
    gpu2 = Host(agent_id="gpu2", name="gpu2", firewall={"kind": Firewall.UFW}, **fields)
    gpu2.ephemeral_ports.begin, gpu2.ephemeral_ports.end = 32768, 60999
    records = [
        op.Response.GetAgents.Agent(agent_info={"id": {"value": name}, "hostname": name})
        for name in inspected
    ]
    agents = [Agent(f"agent {each.agent_info.hostname}", each, None) for each in records]
    report = Report(hosts=[gpu2], attempts=attempts)
    return list(network.check(Cluster(masters, agents, connectivity=report)))


@pytest.mark.parametrize(
    ("hostname", "ip", "expected"),
    [("gpu1", "192.0.2.1", False), ("a", "127.0.0.1", False), ("gpu2", "", True)],
)
def test_check_runs_only_if_an_agent_may_be_on_another_host(hostname, ip, expected):
    agent = AgentInfo(hostname=hostname, ip=ip)
    assert network.spans_hosts(MasterInfo(hostname="gpu1"), [agent]) == expected


def test_one_host_has_no_finding_and_a_failed_call_is_skipped():
    assert list(network.check(Cluster())) == []
    assert [f.status for f in network.check(Cluster(connectivity=Unknown("no")))] == ["skipped"]


def test_agent_that_took_no_part_is_skipped_although_its_port_answers():
    assert [f.status for f in findings(attempt(Attempt.AGENT_PORT), error="old")] == ["skipped"]


def test_agent_without_a_free_task_port_is_reported_as_partly_skipped():
    found = findings(attempt(), task_ports=[{"begin": 31000, "end": 31000}])
    assert [each.status for each in found] == ["ok", "skipped"]


def test_rule_names_only_the_blocked_source():
    [found] = findings(attempt(error="no answer"), attempt(source="gpu3", source_ip="192.0.2.3"))
    assert (found.status, found.subject) == ("problem", "agent gpu2")
    assert found.message.startswith("gpu1 cannot connect to its ephemeral ports")
    assert "`sudo ufw prepend allow proto tcp from 192.0.2.1 to any port 32768:60999`" in found.fix


@pytest.mark.parametrize(("ip", "source_ip"), [("", ""), ("127.0.1.1", "127.0.0.1")])
def test_wrong_name_is_a_problem_without_a_firewall_rule(ip, source_ip):
    [found] = findings(attempt(ip=ip, source_ip=source_ip, error="failed"))
    assert found.status == "problem"
    assert "/etc/hosts" in found.fix
    assert "ufw" not in found.fix


def test_library_on_the_address_of_the_name_is_not_reported_twice():
    gloo = attempt(Attempt.GLOO_ADDRESS, error="no answer")
    assert [each.status for each in findings(attempt(error="no answer"), gloo)] == ["problem"]


def test_host_name_on_loopback_is_a_warning_about_gloo():
    _, found = findings(attempt(), gloo_address="127.0.1.1")
    assert found.status == "warning"
    assert found.message.startswith("gloo would listen on 127.0.1.1")


def test_check_of_one_host_omits_the_connections_between_others():
    assert findings(attempt(error="no answer"), inspected=["gpu3"]) == []
    assert findings(attempt(error="no answer"), inspected=["gpu1"])[0].status == "problem"


def test_master_that_is_down_is_not_blamed_on_a_firewall():
    blocked = attempt(Attempt.MASTER_PORT, agent_id="", port=5060, error="no answer")
    assert "sudo ufw" in findings(blocked)[0].fix
    down = Master("master gpu2", None, error="no answer", address=Address("gpu2", 5060))
    assert findings(blocked, masters=[down]) == []


def test_setup_asks_for_ephemeral_ports_only_between_agents():
    master, agent, ephemeral = Daemons(True, False), Daemons(False, True), (40000, 50000)
    assert needed_ports(agent, agent, ephemeral) == ((5061, 5061), (31000, 32000), ephemeral)
    assert needed_ports(master, agent, ephemeral) == ((5051, 5051), (5061, 5061), (31000, 32000))
    assert needed_ports(agent, master, ephemeral) == ((5050, 5050), (5060, 5060))
