"""The builder for containers without an image."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.isolation.network.requests import Kind, NetworkRequest, PortMapping, parse
from mesos_py.builders.containers import parse_rlimit, plain_container, rlimit_info
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import ContainerInfo, RLimitInfo

RLimit = RLimitInfo.RLimit


def test_default_plain_container_sets_only_its_type():
    assert plain_container() == ContainerInfo(type=ContainerInfo.MESOS)


def test_rlimits_are_built_from_case_insensitive_names():
    info = rlimit_info({"nofile": (10, 20), "NPROC": 5, "core": None})
    assert list(info.rlimits) == [
        RLimit(type=RLimit.RLMT_NOFILE, soft=10, hard=20),
        RLimit(type=RLimit.RLMT_NPROC, soft=5, hard=5),
        RLimit(type=RLimit.RLMT_CORE),
    ]


@pytest.mark.parametrize("name", ["", "files", "rlmt_nofile", "unknown?"])
def test_unknown_rlimit_error_lists_the_available_names(name):
    with pytest.raises(InvalidValue, match="available: as, core, cpu"):
        rlimit_info({name: 1})


@pytest.mark.parametrize("limit", [-1, (2, 1), (0, 2**63)])
def test_invalid_rlimit_values_are_rejected(limit):
    with pytest.raises(InvalidValue) as caught:
        rlimit_info({"nofile": limit})
    assert caught.value.field == "rlimits.nofile"


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        ("nofile=1024", ("nofile", (1024, 1024))),
        ("nofile=1:2", ("nofile", (1, 2))),
        ("core=unlimited", ("core", None)),
    ],
)
def test_parse_rlimit_reads_single_pair_and_unlimited_values(text, limit):
    assert parse_rlimit(text) == limit


@pytest.mark.parametrize(
    "text", ["", "nofile", "=5", "nofile=", "nofile=1:", "nofile=:1", "nofile=x", "nofile=-1:2"]
)
def test_malformed_rlimit_string_is_rejected(text):
    with pytest.raises(InvalidValue):
        parse_rlimit(text)


@given(st.text("nofile=0123456789:-unlimited²", max_size=20))
def test_parse_rlimit_parses_any_string_or_raises_invalid_value(text):
    try:
        name, limit = parse_rlimit(text)
    except InvalidValue:
        return
    assert name
    assert limit is None or isinstance(limit, tuple)


def test_network_options_round_trip_through_the_agents_parser():
    made = plain_container(ports={80: 31000}, egress="10mbit", ingress="2gbit")
    assert parse(made) == NetworkRequest(
        Kind.BRIDGED, (PortMapping("tcp", 31000, 80),), 10_000_000, 2_000_000_000
    )
    assert parse(plain_container(network="mesos-py")) == NetworkRequest(Kind.BRIDGED)
    assert parse(plain_container(network="none")).kind is Kind.NONE
    assert parse(plain_container(rlimits={"core": 0})).kind is Kind.HOST


def test_out_of_range_port_is_rejected():
    with pytest.raises(InvalidValue, match="1 to 65535"):
        plain_container(ports={80: 0})
