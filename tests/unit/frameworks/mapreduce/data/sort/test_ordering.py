"""Sort order on inputs larger than the property tests use, and on similar lines."""

import random

import numpy as np
import pytest

from frameworks.mapreduce.data.blocks import Lines
from frameworks.mapreduce.data.sort.ordering import gather, gather_groups, order

BYTES = (0, 1, 9, 32, 97, 98, 255)


def made(count: int, seed: int) -> list[bytes]:
    """Return lines that are often equal or prefixes of each other; some differ only after 100
    bytes.
    """
    rng = random.Random(seed)
    sizes = (0, 0, 6, 7, 8, 14, 15, 41, 42, 99)
    beginnings = [bytes(rng.choices(BYTES, k=size)) for size in sizes]
    return [
        rng.choice(beginnings) + bytes(rng.choices(BYTES, k=rng.randrange(4))) + b"\n"
        for _ in range(count)
    ]


def in_order(lines: list[bytes]) -> bytes:
    ordered: list[bytes] = sorted(lines, key=lambda line: line[:-1])
    return b"".join(ordered)


@pytest.mark.parametrize("seed", range(3))
def test_order_of_many_similar_lines_matches_python_sorted(seed):
    lines = made(5000, seed)
    found = Lines.of(b"".join(lines))
    assert b"".join(gather(found, order(found))) == in_order(lines)


@pytest.mark.parametrize("most", [1, 2, 300, 2**32 - 1])
def test_lines_are_ordered_by_group_number_and_then_by_content(most):
    lines = made(3000, 7)
    groups = np.random.default_rng(7).integers(0, most, len(lines), np.uint32, endpoint=True)
    found = Lines.of(b"".join(lines))
    wanted = order(found, groups)
    due: dict[int, list[bytes]] = {}
    for number, line in zip(groups.tolist(), lines, strict=True):
        due.setdefault(number, []).append(line)
    pieces = list(gather_groups(found, wanted, groups[wanted]))
    assert pieces == [(number, in_order(due[number])) for number in sorted(due)]


@pytest.mark.parametrize("lines", [[], [b"\n"], [b"a\n"], [b"\n"] * 3, [b"x" * 500 + b"\n"] * 2])
def test_empty_single_and_identical_inputs_sort_unchanged(lines):
    found = Lines.of(b"".join(lines))
    assert b"".join(gather(found, order(found))) == b"".join(lines)
