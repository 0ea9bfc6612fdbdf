"""Names and aliases of network devices: short, unique and identifying their owner."""

from ipaddress import IPv4Address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.isolation.network import names
from agent.isolation.network.names import Owner
from mesos_py.errors import InvalidValue

ADDRESS = IPv4Address("10.213.0.2")
# IDs that mesos_py.base.ids.check_id accepts.
IDS = st.text("abcXYZ019._-", min_size=1, max_size=60)


def test_network_device_names_fit_the_kernels_15_character_limit():
    long = "a" * 200
    made = (names.bridge(long), names.veth(long, long), names.shaper(long, long))
    assert {len(name) for name in made} == {15}
    assert len(set(made)) == 3


def test_veth_names_differ_per_agent_and_container():
    assert names.veth("A1", "c") != names.veth("A2", "c")
    assert names.veth("A1", "c") != names.veth("A1", "d")
    # The boundary between the two IDs matters.
    assert names.veth("A1", "1c") != names.veth("A11", "c")


def test_interface_alias_encodes_agent_container_and_address():
    owner = Owner("5f0c-S0", "9b1e", ADDRESS)
    assert names.alias(owner) == "mesos-py 5f0c-S0 9b1e 10.213.0.2"
    assert names.owner_of(names.alias(owner)) == owner


@pytest.mark.parametrize(
    "alias",
    [
        None,
        "",
        "eth0",
        "mesos-py",
        "mesos-py A1",
        "mesos-py A1 c1",
        "mesos-py A1 c1 10.213.0",
        "mesos-py A1 c1 10.213.0.2 more",
        "mesos-py  c1 10.213.0.2",
        "mesos-pyx A1 c1 10.213.0.2",
        "Mesos-py A1 c1 10.213.0.2",
    ],
)
def test_malformed_interface_alias_has_no_owner(alias):
    assert names.owner_of(alias) is None


def test_bridge_alias_is_not_parsed_as_a_container_alias():
    assert names.owner_of(names.bridge_alias("A1")) is None


def test_ids_too_long_for_an_interface_alias_are_refused():
    with pytest.raises(InvalidValue, match="longer than 255 bytes"):
        names.alias(Owner("a" * 200, "c" * 60, ADDRESS))


@given(IDS, IDS, st.ip_addresses(v=4))
def test_interface_alias_round_trips_for_any_owner(agent_id, container_id, address):
    owner = Owner(agent_id, container_id, address)
    assert names.owner_of(names.alias(owner)) == owner


@given(st.text(max_size=80))
def test_arbitrary_interface_alias_text_is_parsed_without_raising(text):
    owner = names.owner_of(text)
    assert owner is None or names.alias(owner) == text


def test_mac_address_is_derived_from_the_ip_and_is_local_unicast():
    assert names.mac(ADDRESS) == "02:6d:0a:d5:00:02"
