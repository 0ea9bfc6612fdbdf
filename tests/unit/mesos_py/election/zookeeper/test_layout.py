from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.base.address import Address
from mesos_py.election.zookeeper.layout import (
    decode,
    encode,
    leader_of,
    sequence_of,
    why_skipped,
)
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb


@pytest.mark.parametrize(
    ("name", "number"),
    [
        ("json.info_0000000000", 0),
        ("json.info_0000000012", 12),
        # ZooKeeper's counter wraps to this after 2147483647.
        ("json.info_-2147483648", -2147483648),
        ("info_0000000001", None),
        ("log_replicas", None),
        ("json.info_", None),
        ("json.info_12x", None),
        ("json.info_٣", None),
        ("x.json.info_0000000001", None),
        ("0000000001", None),
        ("", None),
    ],
)
def test_sequence_number_is_parsed_only_from_json_info_znodes(name, number) -> None:
    assert sequence_of(name) == number
    assert (why_skipped(name) is None) == (number is not None)


def test_reason_for_ignoring_a_znode_distinguishes_legacy_binary_from_unrelated_nodes() -> None:
    assert "binary" in str(why_skipped("info_0000000001"))
    assert "binary" not in str(why_skipped("log_replicas"))


def test_candidate_with_the_lowest_sequence_number_leads() -> None:
    names = ["log_replicas", "json.info_0000000010", "info_0000000001", "json.info_0000000009"]
    assert leader_of(names) == "json.info_0000000009"
    assert leader_of(["log_replicas", "info_0000000001"]) is None
    assert leader_of([]) is None


@given(st.lists(st.integers(0, 2**31 - 1), min_size=1, unique=True), st.randoms())
def test_leader_is_also_the_lexicographically_smallest_znode_name(
    numbers: list[int], random
) -> None:
    names = [f"json.info_{number:010d}" for number in numbers]
    random.shuffle(names)
    assert leader_of(names) == min(names)


def info(ip: str = "10.0.0.1", version: str = "0.1.0") -> pb.MasterInfo:
    return pb.MasterInfo(
        id="m1",
        ip=0x0100000A,
        port=5050,
        hostname="one",
        version=version,
        address=pb.Address(hostname="one", ip=ip, port=5050),
    )


def test_master_address_round_trips_through_the_znode_content() -> None:
    assert decode(encode(info())) == Address("10.0.0.1", 5050)
    assert decode(encode(info("fe80::1"))) == Address("fe80::1", 5050)
    assert json.loads(encode(info("fe80::1")))["pid"] == "master@[fe80::1]:5050"


def test_master_znode_advertises_separate_http_and_grpc_ports() -> None:
    info_message = info()
    info_message.grpc_port = 5060
    content = json.loads(encode(info_message))
    # The fields that Mesos clients read.
    assert (content["address"]["port"], content["port"]) == (5050, 5050)
    assert content["pid"] == "master@10.0.0.1:5050"
    found = decode(encode(info_message))
    assert found == Address("10.0.0.1", 5060)
    assert found.http == Address("one", 5050)


def test_master_znode_without_a_valid_grpc_port_uses_its_one_port_for_both() -> None:
    content = {"address": {"hostname": "", "ip": "10.0.0.1", "port": 5050}}
    for grpc_port in ({}, {"grpc_port": "x"}, {"grpc_port": True}):
        found = decode(json.dumps({**content, **grpc_port}).encode())
        assert found == Address("10.0.0.1", 5050)
        assert found.http == Address("10.0.0.1", 5050)


@pytest.mark.parametrize(
    ("version", "shown"),
    [("1.2.3", "1.2.3"), ("0.2.0.dev1", "0.2.0"), ("1.0rc1", "1.0"), ("", "0"), ("x", "0")],
)
def test_advertised_version_contains_only_numeric_components(version, shown) -> None:
    assert json.loads(encode(info(version=version)))["version"] == shown


@pytest.mark.parametrize("ip", ["0.0.0.0", "::"])
def test_wildcard_address_cannot_be_advertised(ip) -> None:
    with pytest.raises(InvalidValue, match="connect to"):
        encode(info(ip))


def test_master_znode_without_an_address_ip_is_decoded_by_hostname() -> None:
    content = {"address": {"hostname": "one", "port": 5050}, "more": [1], "ip": 16777343}
    assert decode(json.dumps(content).encode()) == Address("one", 5050)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x0a\x24",
        b"{",
        b"[]",
        b"null",
        b"{}",
        b'{"address": "10.0.0.1:5050"}',
        b'{"address": {"ip": "10.0.0.1"}}',
        b'{"address": {"ip": 16777343, "port": 5050}}',
        b'{"address": {"ip": "10.0.0.1", "port": "5050"}}',
        b'{"address": {"ip": "10.0.0.1", "port": true}}',
        b'{"address": {"ip": "10.0.0.1", "port": 0}}',
        b'{"address": {"ip": "a b", "port": 1}}',
        b'{"address": {"port": 1}}',
        b'{"address": {"ip": "10.0.0.1", "port": 1}, "grpc_port": 70000}',
    ],
)
def test_malformed_master_info_is_rejected(data) -> None:
    with pytest.raises(InvalidValue, match="MasterInfo"):
        decode(data)


@given(st.binary(max_size=60))
def test_master_znode_decode_accepts_any_bytes_or_raises_invalid_value(data: bytes) -> None:
    try:
        decode(data)
    except InvalidValue:
        pass
