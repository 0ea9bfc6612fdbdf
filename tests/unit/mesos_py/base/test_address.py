from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from mesos_py.base.address import Address, parse_address, readable_peer
from mesos_py.errors import InvalidValue


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("localhost:5050", "localhost", 5050),
        (" 10.0.0.1:1 ", "10.0.0.1", 1),
        ("master_1.cluster-a.example.:65535", "master_1.cluster-a.example.", 65535),
        ("[::1]:5050", "::1", 5050),
        ("[fe80::1%eth0]:5050", "fe80::1%eth0", 5050),
    ],
)
def test_address_round_trips_through_parse_and_str(text: str, host: str, port: int) -> None:
    address = parse_address(text)
    assert address == Address(host, port)
    assert str(address) == text.strip()


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "must not be empty"),
        ("  ", "must not be empty"),
        ("localhost", "has no port"),
        ("localhost:", "not a number from 1"),
        ("localhost:0", "not a number from 1"),
        ("localhost:65536", "not a number from 1"),
        ("localhost:-1", "not a number from 1"),
        ("localhost:٣", "not a number from 1"),
        ("localhost:1_0", "not a number from 1"),
        (":5050", "not a valid host name"),
        ("a b:5050", "not a valid host name"),
        ("a/b:5050", "not a valid host name"),
        ("-a:5050", "not a valid host name"),
        ("::1:5050", "needs brackets"),
        ("[::1]", "has no port"),
        ("[::1:5050", "has no port"),
        ("[hello]:5050", "not an IPv6 address"),
        ("http://localhost:5050", "without a scheme"),
    ],
)
def test_invalid_address_is_rejected_with_a_reason(text: str, reason: str) -> None:
    with pytest.raises(InvalidValue, match=reason) as caught:
        parse_address(text, "master")
    assert caught.value.field == "master"


@given(
    st.from_regex(
        r"([a-z][a-z0-9]{0,9}|10\.0\.0\.[1-9]|\[::[1-9a-f]\]):[1-9][0-9]{0,3}", fullmatch=True
    )
)
def test_valid_address_is_printed_as_it_was_written(text: str) -> None:
    assert str(parse_address(text)) == text


@given(st.text())
@example("[::1]:5050")
def test_address_parser_round_trips_any_string_or_raises_invalid_value(text: str) -> None:
    try:
        address = parse_address(text)
    except InvalidValue:
        return
    assert parse_address(str(address)) == address


@pytest.mark.parametrize(
    ("peer", "text"),
    [
        ("ipv4:10.0.0.7:39604", "10.0.0.7:39604"),
        ("ipv6:%5B::1%5D:57512", "[::1]:57512"),
        ("unix:/run/a.sock", "unix:/run/a.sock"),
    ],
)
def test_grpc_peers_are_logged_as_host_and_port(peer, text):
    assert readable_peer(peer) == text
