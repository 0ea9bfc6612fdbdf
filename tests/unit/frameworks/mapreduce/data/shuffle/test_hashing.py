"""Key hashing: documented values, and agreement between block and single-key hashes."""

import random

import numpy as np
import pytest

from frameworks.mapreduce.data.blocks import WORD
from frameworks.mapreduce.data.shuffle import hashing


@pytest.mark.parametrize(
    ("key", "value"),
    [
        (b"", 0x8632F0229A99A2D8),
        (b"a", 0x80D97590C9D2DC54),
        (b"the", 0x3550602DF342328A),
        (b"12345678", 0x1675F399CC0AAD5F),
        (b"123456789", 0xE935F1D2B86B201C),
        (b"\0", 0x720DEFC5FCF026DF),
        (b"caf\xc3\xa9", 0x1ACC64FE1CD776BE),
        (bytes(range(256)), 0x48CC0128013ADDD4),
    ],
)
def test_shuffle_key_hash_matches_documented_values(key, value):
    assert hashing.of_bytes(key) == value


def test_vectorized_hashes_match_per_key_hashes():
    rng = random.Random(1)
    keys = [rng.randbytes(size) for size in range(40) for _ in range(3)]
    edges = np.cumsum([0] + [len(key) for key in keys])
    hashes = hashing.of_spans(b"".join(keys) + bytes(WORD), [(edges[:-1], edges[1:])])
    assert hashes.tolist() == [hashing.of_bytes(key) for key in keys]


def test_trailing_zero_bytes_change_the_hash():
    assert len({hashing.of_bytes(bytes(size)) for size in range(20)}) == 20


def test_multi_part_hash_depends_on_part_order_and_boundaries():
    assert hashing.of_parts([b"a", b"b"]) == 15655062854795018814
    assert hashing.of_parts([b"ab"]) == hashing.of_bytes(b"ab")
    assert len({hashing.of_parts(parts) for parts in ([b"a", b"b"], [b"b", b"a"], [b"ab"])}) == 3
