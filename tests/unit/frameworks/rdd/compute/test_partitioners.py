from __future__ import annotations

import pytest

from frameworks.rdd.compute.partitioners import Partitioner


@pytest.mark.parametrize(
    "keys",
    [
        ["", "a", "b" * 1000, "é", "\ud800"],
        [0, 1, -1, -2, 2**61 - 1, 2**61, -(2**70), True],
        ["a", 1, None, (1, "x"), 2.5, float("nan")],
        [],
    ],
)
def test_batch_partitioning_matches_per_key_partitioning(keys):
    for partitions in (1, 2, 3, 7, 64):
        place = Partitioner(partitions)
        assert place.places(keys) == [place(key) for key in keys]


def test_batch_partitioning_applies_a_custom_partition_function():
    place = Partitioner(3, len)
    assert place.places(["", "a", "abcd"]) == [0, 1, 1]
