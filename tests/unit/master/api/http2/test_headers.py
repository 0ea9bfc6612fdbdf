"""Cached decoding of request headers."""

import random

import hpack
import pytest

from master.api.http2.frames import Code, ProtocolError
from master.api.http2.headers import INITIAL_TABLE, decode


def test_connections_that_share_the_hpack_cache_each_get_their_own_headers():
    rng = random.Random(1)
    encoders, tables = [hpack.Encoder() for _ in range(4)], [INITIAL_TABLE] * 4
    for _ in range(400):
        at = rng.randrange(4)
        if rng.random() < 0.1:
            encoders[at].header_table_size = rng.choice([0, 100, 4096])
        sent = {":path": rng.choice("ab"), "authorization": rng.choice("xyz") * 30}
        tables[at], found = decode(tables[at], encoders[at].encode(sent, huffman=at % 2 == 0))
        assert found == sent


def test_same_hpack_index_means_different_values_on_different_connections():
    for token in ("alice", "bob"):
        table, _ = decode(INITIAL_TABLE, hpack.Encoder().encode({"authorization": token}))
        assert decode(table, b"\xbe")[1] == {"authorization": token}
    with pytest.raises(ProtocolError) as caught:
        decode(INITIAL_TABLE, b"\xbe")
    assert caught.value.code is Code.COMPRESSION_ERROR


def test_identical_first_header_blocks_share_one_hpack_table():
    first, second = (hpack.Encoder().encode({"user-agent": "grpc"}) for _ in range(2))
    assert decode(INITIAL_TABLE, first)[0] is decode(INITIAL_TABLE, second)[0]


def test_the_first_value_of_a_repeated_header_wins_as_in_the_grpcio_server():
    block = hpack.Encoder().encode([("authorization", "first"), ("authorization", "second")])
    assert decode(INITIAL_TABLE, block)[1] == {"authorization": "first"}
