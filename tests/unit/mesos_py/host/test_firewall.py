"""The recognition of firewalls, and the commands that open their ports."""

import subprocess

import pytest

from mesos_py.host import firewall
from mesos_py.host.firewall import Route
from mesos_py.v1.connectivity_pb2 import Firewall

# The zones are in the format of firewalld 1.3.3. Later releases mark the default zone.
FIREWALLD = """Welcome to gpu2
firewall=firewalld
dmz
  interfaces: eth0 eth1
work (default)
  sources: ipset:lab 192.0.2.0/30
1: lo    inet 127.0.0.1/8 scope host lo\\       valid_lft forever preferred_lft forever
2: eth0    inet 192.0.2.2/24 scope global eth0\\       valid_lft forever preferred_lft forever
3: ib0    inet 198.51.100.2/24 scope global ib0\\       valid_lft forever preferred_lft forever
"""
PORTS = ((5061, 5061), (32768, 60999))


def expanded(command):
    """Return the commands that a shell would pass to sudo."""
    script = f'sudo() {{ echo "$@"; }}; {command}'
    return subprocess.check_output(["sh", "-c", script], text=True).splitlines()


@pytest.mark.parametrize(
    ("output", "kind"),
    [("", Firewall.OTHER), ("firewall=ufw\n", Firewall.UFW), (FIREWALLD, Firewall.FIREWALLD)],
)
def test_output_of_the_script_names_the_kind_of_firewall(output, kind):
    assert firewall.parse(output).kind == kind


@pytest.mark.parametrize(
    ("source", "destination", "zone", "family"),
    [
        ("192.0.2.1", "192.0.2.2", " --zone=work", "ipv4"),
        ("192.0.2.9", "192.0.2.2", " --zone=dmz", "ipv4"),
        ("198.51.100.1", "198.51.100.2", "", "ipv4"),
        ("2001:db8::1", "2001:db8::2", "", "ipv6"),
    ],
)
def test_firewalld_rule_is_in_the_zone_of_the_source_or_else_of_the_interface(
    source, destination, zone, family
):
    needed = {Route(source, destination): PORTS}
    assert expanded(firewall.firewalld_command(firewall.parse(FIREWALLD), needed)) == [
        *(
            f"firewall-cmd --permanent{zone} --add-rich-rule=rule family={family} "
            f"source address={source} port port={ports} protocol=tcp accept"
            for ports in ("5061", "32768-60999")
        ),
        "firewall-cmd --reload",
    ]


def test_ufw_command_for_twenty_sources_is_one_loop():
    command = firewall.ufw_command({Route(f"192.0.2.{n}", ""): PORTS for n in range(10, 30)})
    assert command.count("ufw") == 1
    assert expanded(command) == [
        f"ufw prepend allow proto tcp from 192.0.2.{n} to any port 5061,32768:60999"
        for n in range(10, 30)
    ]


def test_ufw_rule_with_too_many_ports_is_split():
    ports = tuple((n, n + 1) for n in range(1000, 1080, 10))
    first, second = expanded(firewall.ufw_command({Route("192.0.2.1", ""): ports}))
    assert (first.count(":"), second.split()[-1]) == (7, "1070:1071")


def test_other_firewall_gets_a_description_and_an_unknown_one_also_both_commands():
    needed = {Route("192.0.2.1", ""): PORTS}
    plain = firewall.advice("gpu2", Firewall(kind=Firewall.OTHER), needed)
    assert plain == "In the firewall of gpu2, allow TCP from 192.0.2.1 to 5061, 32768-60999."
    unknown = firewall.advice("gpu2", Firewall(), needed)
    assert unknown.startswith(plain)
    assert "sudo ufw" in unknown
    assert "sudo firewall-cmd" in unknown
