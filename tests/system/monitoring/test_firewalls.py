"""The `network` check of `doctor`, with Debian's ufw on hosts that are network namespaces."""

import contextlib
import json
import os
import re

import pytest

from agent.isolation.network import namespaces
from tests.kit.agent.network_containers import container, isolator, reachable, running
from tests.kit.firewalled import NEEDS, FirewalledCluster, Machine
from tests.kit.machines.systemd import ROOT
from tests.kit.networks import ADDRESS, NEIGHBOUR, Greeter, greet
from tests.kit.shell_blocks import command_blocks

pytestmark = pytest.mark.needs(*NEEDS)

LAPTOP_REACHES_ONLY_THE_MASTER = (
    "iptables -A OUTPUT -p tcp -d 192.0.2.1 --dport 5060 -j ACCEPT; "
    "iptables -A OUTPUT -p tcp -o eth0 -j REJECT --reject-with tcp-reset"
)
EPHEMERAL = "its ephemeral ports, which gloo and NCCL need"


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with FirewalledCluster(tmp_path_factory.mktemp("firewalls"), "gpu1", "gpu2", "gpu3") as made:
        made.machines["laptop"].sh(LAPTOP_REACHES_ONLY_THE_MASTER)
        yield made


def network(hosts, **options):
    """Return the findings of the `network` check, as (status, subject, message, fix)."""
    done = hosts.on_laptop("doctor", "--json", **options)
    rows = [each for each in json.loads(done.stdout) if each["check"] == "network"]
    return [(each["status"], each["subject"], each["message"], each["fix"]) for each in rows]


def failures(hosts):
    rows = network(hosts)
    assert len(rows) >= len(hosts.agents)
    return [each for each in rows if each[0] != "ok"]


def follow(hosts, fix):
    """Run the first command in a fix on the host that the fix names."""
    host, command = re.search(r"(?:On|firewall of) (\w+),.*?`(.*?)`", fix).groups()
    hosts.machines[host].sh(command)
    return command


def listening_ports(hosts):
    return [each.sh("ss -Hltn") for each in hosts.machines.values()]


def test_printed_ufw_rules_open_what_training_needs_and_leave_no_listener(hosts):
    before = listening_ports(hosts)
    hosts.machines["gpu2"].sh(
        "ufw allow proto tcp to any port 5051,5061,31000:32000; ufw deny from 192.0.2.3; "
        "ufw --force enable"
    )
    hosts.machines["gpu3"].sh(
        "echo 40000 50000 >/proc/sys/net/ipv4/ip_local_port_range; "
        "ufw allow proto tcp to any port 5051,5061; ufw default reject; ufw --force enable"
    )
    dropping, rejecting = sorted(failures(hosts))
    assert dropping[:3] == (
        "problem",
        "agent gpu2",
        f"gpu1, gpu3 cannot connect to {EPHEMERAL} (no answer)",
    )
    assert rejecting[2].startswith(f"gpu1, gpu2 cannot connect to its task ports or {EPHEMERAL}")
    assert follow(hosts, dropping[3]) == (
        "for ip in 192.0.2.1 192.0.2.3; do "
        "sudo ufw prepend allow proto tcp from $ip to any port 32768:60999; done"
    )
    assert "port 31000:32000,40000:50000;" in follow(hosts, rejecting[3])
    assert failures(hosts) == []
    assert listening_ports(hosts) == before


def test_second_network_that_nccl_would_choose_is_tested_too(hosts):
    hosts.machines["gpu1"].sh("ufw allow in on eth0; ufw --force enable")
    for number, name in enumerate(("gpu1", "gpu2", "gpu3"), 1):
        hosts.plug(name, "ib0", f"198.51.100.{number}")
        if name != "gpu1":
            hosts.machines[name].sh("ufw allow in on ib0")
    [(status, subject, message, fix)] = failures(hosts)
    assert (status, subject) == ("warning", "agent gpu1")
    assert message.startswith("gpu2, gpu3 cannot connect to 198.51.100.1, on which NCCL would")
    assert "for ip in 198.51.100.2 198.51.100.3;" in follow(hosts, fix)
    assert failures(hosts) == []


def test_tenant_is_told_that_the_check_did_not_run(hosts):
    assert [each[:2] for each in network(hosts, principal="alice")] == [("skipped", "cluster")]


@pytest.mark.extended
def test_dropped_ports_of_the_daemons_are_named_with_their_rules(tmp_path):
    with FirewalledCluster(tmp_path, "gpu1", "gpu2") as hosts:
        hosts.machines["gpu1"].sh("ufw allow from 192.0.2.3; ufw --force enable")
        hosts.machines["gpu2"].sh("ufw --force enable")
        agent, skipped = failures(hosts)
        assert agent[2] == "gpu1 cannot connect to its port 5051 or its port 5061 (no answer)"
        assert skipped[:2] == ("skipped", "agent gpu2")
        follow(hosts, agent[3])
        found = failures(hosts)
        assert ("master gpu1", "gpu2 cannot connect to its port 5060 (no answer)") in [
            each[1:3] for each in found
        ]
        for *_, fix in found:
            follow(hosts, fix)
        assert failures(hosts) == []


@pytest.mark.extended
def test_documented_ufw_rules_connect_a_task_with_its_own_network(here):
    page = (ROOT / "docs/reference/cluster/firewalls.md").read_text()
    [rules] = [each for each in command_blocks(page) if "ufw route" in each]
    with (
        os.fdopen(namespaces.own()) as made_by_fixture,
        contextlib.closing(Machine("gpu1", network=made_by_fixture.fileno())) as host,
        contextlib.closing(isolator()) as network,
        running(network, container("c1", 31000)) as [task],
        task.greeter("task", 31000),
        Greeter("host", 5051),
        here.outside(lambda: Greeter("neighbour", 7000)),
    ):
        host.sh("ufw --force enable")
        assert not task.do(lambda: reachable(NEIGHBOUR, 7000))
        host.sh(f"{rules}\nufw reload")
        assert task.do(lambda: greet(NEIGHBOUR, 7000)) == "neighbour"
        assert task.do(lambda: greet(ADDRESS, 5051)) == "host"
        assert here.outside(lambda: greet(ADDRESS, 31000)) == "task"
