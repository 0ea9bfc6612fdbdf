"""Parsing and validation of ContainerInfo.network_infos."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.isolation.network.requests import (
    HOST,
    Kind,
    NetworkRequest,
    PortMapping,
    mappings_of,
    parse,
    rate,
    rates_of,
)
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

Mapping = pb.NetworkInfo.PortMapping
PORTS = Resources.of(cpus=1, ports=[(31000, 31001)])


def info(*networks: pb.NetworkInfo) -> pb.ContainerInfo:
    return pb.ContainerInfo(type=pb.ContainerInfo.MESOS, network_infos=networks)


def network(name: str | None = None, **fields) -> pb.ContainerInfo:
    return info(pb.NetworkInfo(name=name, **fields))


def labels(**given: str) -> pb.Labels:
    return pb.Labels(labels=[pb.Label(key=key, value=value) for key, value in given.items()])


def refusal(asked: pb.ContainerInfo) -> InvalidValue:
    with pytest.raises(InvalidValue) as caught:
        parse(asked)
    return caught.value


@pytest.mark.parametrize("asked", [None, pb.ContainerInfo(), info(), network("host")])
def test_missing_or_host_network_info_selects_the_host_network(asked):
    assert parse(asked) == HOST


@pytest.mark.parametrize("asked", [network(), network(""), network("mesos-py")])
def test_unnamed_network_info_selects_the_agents_bridge(asked):
    assert parse(asked) == NetworkRequest(Kind.BRIDGED)


def test_network_named_none_selects_loopback_only():
    assert parse(network("none")) == NetworkRequest(Kind.NONE)


def test_unknown_network_is_rejected_listing_the_known_ones():
    error = refusal(network("weave"))
    assert (error.field, error.value) == ("container.network_infos.name", "weave")
    assert error.reason == "is not a known network; choose from: host, mesos-py, none"


@pytest.mark.parametrize(
    ("asked", "field", "value", "reason"),
    [
        (
            info(pb.NetworkInfo(), pb.NetworkInfo(name="none")),
            "",
            "mesos-py, none",
            "in one network only",
        ),
        (network(groups=["web"]), ".groups", "web", "groups are not supported"),
        (
            network(ip_addresses=[pb.NetworkInfo.IPAddress(ip_address="10.1.1.1")]),
            ".ip_addresses",
            "10.1.1.1",
            "chosen by the agent",
        ),
        (
            network(port_mappings=[Mapping(host_port=0, container_port=80)]),
            ".port_mappings.host_port",
            0,
            "must be 1 to 65535",
        ),
        (
            network(port_mappings=[Mapping(host_port=31000, container_port=65536)]),
            ".port_mappings.container_port",
            65536,
            "must be 1 to 65535",
        ),
        (
            network(port_mappings=[Mapping(host_port=1, container_port=1, protocol="sctp")]),
            ".port_mappings.protocol",
            "sctp",
            "must be tcp or udp",
        ),
        (
            network(port_mappings=[Mapping(host_port=1, container_port=n) for n in (1, 2)]),
            ".port_mappings.host_port",
            "1/tcp",
            "mapped twice",
        ),
        (network(labels=labels(egress="fast")), ".labels.egress", "fast", "must be a number"),
        (network("none", labels=labels(egress="1mbit")), ".name", "none", "neither"),
        (
            network("host", port_mappings=[Mapping(host_port=1, container_port=1)]),
            ".name",
            "host",
            "neither",
        ),
    ],
)
def test_invalid_network_info_is_rejected_naming_field_and_value(asked, field, value, reason):
    error = refusal(asked)
    assert (error.field, error.value) == (f"container.network_infos{field}", value)
    assert reason in error.reason


def test_ip_address_entry_without_an_address_is_accepted():
    asked = network(ip_addresses=[pb.NetworkInfo.IPAddress(protocol=pb.NetworkInfo.IPv4)])
    assert parse(asked).kind is Kind.BRIDGED


def test_port_mapping_defaults_to_tcp_and_a_port_may_map_both_protocols():
    mappings = [
        Mapping(host_port=31000, container_port=80),
        Mapping(host_port=31000, container_port=53, protocol="UDP"),
    ]
    assert parse(network(port_mappings=mappings)).mappings == (
        PortMapping("tcp", 31000, 80),
        PortMapping("udp", 31000, 53),
    )


def test_without_mappings_each_port_maps_to_the_same_container_port():
    assert mappings_of(NetworkRequest(Kind.BRIDGED), PORTS) == (
        PortMapping("tcp", 31000, 31000),
        PortMapping("udp", 31000, 31000),
        PortMapping("tcp", 31001, 31001),
        PortMapping("udp", 31001, 31001),
    )
    assert mappings_of(NetworkRequest(Kind.BRIDGED), Resources.of(cpus=1)) == ()


def test_only_allocated_ports_can_be_mapped():
    mine = NetworkRequest(Kind.BRIDGED, (PortMapping("tcp", 31001, 80),))
    assert mappings_of(mine, PORTS) == mine.mappings
    other = NetworkRequest(Kind.BRIDGED, (PortMapping("tcp", 31002, 80),))
    with pytest.raises(InvalidValue) as caught:
        mappings_of(other, PORTS)
    assert caught.value.field == "container.network_infos.port_mappings.host_port"
    assert caught.value.value == 31002
    assert "[31000-31001]" in caught.value.reason


@pytest.mark.parametrize(
    ("text", "bits"),
    [
        ("10mbit", 10_000_000),
        ("2.5Gbit", 2_500_000_000),
        (" 800 kbit/s ", 800_000),
        ("8000bit", 8_000),
        ("0.3mbit", 300_000),
        ("32gbit", 32_000_000_000),
    ],
)
def test_rate_strings_are_parsed_to_exact_bits_per_second(text, bits):
    assert rate("egress", text) == bits


@pytest.mark.parametrize(
    "text", ["", "10", "10mb", "-1mbit", "1e3mbit", "7999bit", "33gbit", "٣mbit"]
)
def test_invalid_bandwidth_rate_is_rejected(text):
    with pytest.raises(InvalidValue):
        rate("egress", text)


@given(st.text("0123456789.kmgbit/s ", max_size=20))
def test_arbitrary_text_is_a_bandwidth_rate_within_bounds_or_is_rejected(text):
    try:
        assert 8_000 <= rate("egress", text) <= 32_000_000_000
    except InvalidValue:
        pass


def test_bandwidth_resource_limits_ingress_and_egress_unless_a_lower_rate_is_requested():
    given = Resources.of(network_bandwidth=100)
    assert rates_of(NetworkRequest(Kind.BRIDGED), given) == (100_000_000, 100_000_000)
    less = NetworkRequest(Kind.BRIDGED, egress=5_000_000)
    assert rates_of(less, given) == (5_000_000, 100_000_000)
    assert rates_of(less, Resources.of(cpus=1)) == (5_000_000, None)


def test_rate_label_above_the_bandwidth_resource_is_rejected():
    with pytest.raises(InvalidValue, match=r"more than the 1\.5 Mbit/s of network_bandwidth"):
        rates_of(
            NetworkRequest(Kind.BRIDGED, ingress=2_000_000), Resources.of(network_bandwidth=1.5)
        )


def test_bandwidth_below_the_supported_range_is_rejected():
    with pytest.raises(InvalidValue, match="8kbit to 32gbit"):
        rates_of(NetworkRequest(Kind.BRIDGED), Resources.of(network_bandwidth=0.001))
